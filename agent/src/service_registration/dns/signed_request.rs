//! One message to a name server and its answer, both signed if the server knows the fleet by a key (TSIG, RFC 8945).

use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use data_encoding::BASE64;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::tsig::TsigAlgorithm;
use hickory_proto::rr::{Name, TSigner};
use lvsmesh_core::model::{DnsZone, Registry};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::external_clients::secret_files::Secrets;

/// For one message.
const PATIENCE: Duration = Duration::from_secs(10);

/// How far the clocks of director and server may differ, in seconds: what RFC 8945 §10 recommends.
const FUDGE: u16 = 300;

/// The primary server of a zone.
#[derive(Debug)]
pub(super) struct Server {
    /// With its zone.
    name: String,
    at: SocketAddr,
    key_file: Option<String>,
    secrets: Secrets,
}

impl Server {
    pub(super) fn new(zone: &DnsZone, secrets: &Secrets) -> Self {
        Self {
            name: Registry::Dns(zone.clone()).description(),
            at: zone.server,
            key_file: zone.key_file.clone(),
            secrets: secrets.clone(),
        }
    }

    /// What is wrong with it, with its name.
    pub(super) fn failed(&self, reason: &str) -> String {
        format!("{}: {reason}", self.name)
    }

    /// The answer, whatever it says; over TCP, as it may be long.
    pub(super) async fn ask(&self, message: Message) -> Result<Message, String> {
        let answer = timeout(PATIENCE, self.exchange(message)).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("no response within {PATIENCE:?}")));
        answer.map_err(|reason| self.failed(&reason))
    }

    async fn exchange(&self, mut message: Message) -> Result<Message, String> {
        let key = self.key_file.as_ref().map(|file| {
            key(self.secrets.read(file)?.expose()).map_err(|reason| format!("{file}: {reason}"))
        });
        let wrong = |error: &dyn std::fmt::Display| error.to_string();
        let mut verifier = None;
        if let Some(key) = key.transpose()? {
            // Signatures count for some minutes.
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            verifier = message.finalize(&key, now).map_err(|error| wrong(&error))?;
        }
        let bytes = message.to_vec().map_err(|error| wrong(&error))?;
        let length =
            u16::try_from(bytes.len()).map_err(|_| "the message is too long".to_owned())?;

        let mut stream = TcpStream::connect(self.at).await.map_err(|error| wrong(&error))?;
        let sent = [&length.to_be_bytes()[..], &bytes].concat();
        stream.write_all(&sent).await.map_err(|error| wrong(&error))?;
        let length = stream.read_u16().await.map_err(|error| wrong(&error))?;
        let mut bytes = vec![0; length.into()];
        stream.read_exact(&mut bytes).await.map_err(|error| wrong(&error))?;

        let answer = Message::from_vec(&bytes).map_err(|error| wrong(&error))?;
        if answer.metadata.id != message.metadata.id {
            return Err("the response does not match the query".to_owned());
        }
        // Whoever does not know the key cannot sign that.
        let refused = [ResponseCode::NotAuth, ResponseCode::Refused, ResponseCode::FormErr];
        if let Some(mut verifier) = verifier
            && !refused.contains(&answer.metadata.response_code)
        {
            verifier
                .verify(&bytes)
                .map_err(|error| format!("invalid TSIG signature in the response: {error}"))?;
        }
        Ok(answer)
    }
}

/// `[ALGORITHM:]NAME:SECRET`, as `dig -y` and `nsupdate -y` take it.
fn key(text: &str) -> Result<TSigner, String> {
    const FORM: &str = "expected the format of `dig -y`: `hmac-sha256:NAME:SECRET`";
    let parts: Vec<&str> = text.split(':').collect();
    let (algorithm, name, secret) = match parts.as_slice() {
        [name, secret] => ("hmac-sha256", name, secret),
        [algorithm, name, secret] => (*algorithm, name, secret),
        _ => return Err(FORM.to_owned()),
    };
    let algorithm = match algorithm.to_ascii_lowercase().as_str() {
        "hmac-sha256" => TsigAlgorithm::HmacSha256,
        "hmac-sha384" => TsigAlgorithm::HmacSha384,
        "hmac-sha512" => TsigAlgorithm::HmacSha512,
        _ => return Err("the algorithm must be hmac-sha256, hmac-sha384 or hmac-sha512".to_owned()),
    };
    let secret = BASE64.decode(secret.as_bytes()).map_err(|_| FORM.to_owned())?;
    let name = Name::from_ascii(name).map_err(|_| FORM.to_owned())?;
    TSigner::new(secret, algorithm, name, FUDGE).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_written_as_dig_takes_it() {
        let read = |text: &str| {
            key(text)
                .map(|key| format!("{} {} {:?}", key.algorithm(), key.signer_name(), key.key()))
        };
        assert_eq!(read("lvsmesh:AQI=").unwrap(), "hmac-sha256 lvsmesh. [1, 2]");
        assert_eq!(read("HMAC-SHA512:lvsmesh.:AQI=").unwrap(), "hmac-sha512 lvsmesh. [1, 2]");
        for (text, why) in [
            ("AQI=", "dig -y"),
            ("lvsmesh:secret", "dig -y"),
            ("hmac-md5:lvsmesh:AQI=", "must be hmac-sha256"),
        ] {
            let refused = read(text).unwrap_err();
            assert!(refused.contains(why) && !refused.contains("secret\""), "{text}: {refused}");
        }
    }
}
