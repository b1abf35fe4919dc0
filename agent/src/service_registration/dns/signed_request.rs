//! One DNS request and response, signed with TSIG (RFC 8945) if a key is configured.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use data_encoding::BASE64;
use hickory_proto::ProtoError;
use hickory_proto::dnssec::DnsSecError;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::tsig::TsigAlgorithm;
use hickory_proto::rr::{Name, TSigner};
use hickory_proto::serialize::binary::DecodeError;
use lvsmesh_core::model::{DnsZone, Registry};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::external_clients::error::ClientError;
use crate::external_clients::secret_files::Secrets;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Allowed clock skew between director and server, as recommended by RFC 8945 §10.
const TSIG_FUDGE_SECS: u16 = 300;

/// Client for a zone's primary name server.
#[derive(Debug)]
pub(super) struct PrimaryServer {
    /// Names the server and zone in error messages.
    display_name: String,
    address: SocketAddr,
    key_file: Option<String>,
    secrets: Secrets,
}

#[derive(Debug, thiserror::Error)]
#[error("{server}: {cause}")]
pub(in crate::service_registration) struct ServerError {
    server: String,
    cause: RequestError,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error(transparent)]
    UnreadableKey(ClientError),
    #[error("{file}: {cause}")]
    InvalidKey { file: String, cause: KeyError },
    #[error(transparent)]
    Encode(ProtoError),
    #[error("the message is too long")]
    TooLong,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Decode(DecodeError),
    #[error("the response does not match the query")]
    IdMismatch,
    #[error("invalid TSIG signature in the response: {0}")]
    InvalidSignature(ProtoError),
    #[error("cannot look up the existing records: {0}")]
    Lookup(ResponseCode),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum KeyError {
    #[error("expected the format of `dig -y`: `hmac-sha256:NAME:SECRET`")]
    Format,
    #[error("the algorithm must be hmac-sha256, hmac-sha384 or hmac-sha512")]
    Algorithm,
    #[error(transparent)]
    Signer(Box<DnsSecError>),
}

impl PrimaryServer {
    pub(super) fn new(zone: &DnsZone, secrets: &Secrets) -> Self {
        Self {
            display_name: Registry::Dns(zone.clone()).description(),
            address: zone.server,
            key_file: zone.key_file.clone(),
            secrets: secrets.clone(),
        }
    }

    pub(super) fn error_with_server_name(&self, cause: RequestError) -> ServerError {
        ServerError { server: self.display_name.clone(), cause }
    }

    /// Sends `message` and returns the response, regardless of its response code. Uses TCP because messages may be
    /// large.
    pub(super) async fn request(&self, message: Message) -> Result<Message, ServerError> {
        let result = timeout(REQUEST_TIMEOUT, self.sign_and_exchange(message)).await;
        let result = result.unwrap_or(Err(RequestError::Timeout(REQUEST_TIMEOUT)));
        result.map_err(|cause| self.error_with_server_name(cause))
    }

    async fn sign_and_exchange(&self, mut message: Message) -> Result<Message, RequestError> {
        let mut verifier = None;
        if let Some(file) = &self.key_file {
            let key = self.secrets.load(file).await.map_err(RequestError::UnreadableKey)?;
            let signer = parse_tsig_key(key.expose())
                .map_err(|cause| RequestError::InvalidKey { file: file.clone(), cause })?;
            // A signature is valid only for a few minutes around this time.
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            verifier = message.finalize(&signer, now).map_err(RequestError::Encode)?;
        }
        let bytes = message.to_vec().map_err(RequestError::Encode)?;
        let length = u16::try_from(bytes.len()).map_err(|_| RequestError::TooLong)?;

        let mut stream = TcpStream::connect(self.address).await?;
        let framed = [&length.to_be_bytes()[..], &bytes].concat();
        stream.write_all(&framed).await?;
        let length = stream.read_u16().await?;
        let mut bytes = vec![0; length.into()];
        stream.read_exact(&mut bytes).await?;

        let response = Message::from_vec(&bytes).map_err(RequestError::Decode)?;
        if response.metadata.id != message.metadata.id {
            return Err(RequestError::IdMismatch);
        }
        // A server that does not have the key cannot sign these error responses.
        let unsigned_codes = [ResponseCode::NotAuth, ResponseCode::Refused, ResponseCode::FormErr];
        if let Some(mut verifier) = verifier
            && !unsigned_codes.contains(&response.metadata.response_code)
        {
            verifier.verify(&bytes).map_err(RequestError::InvalidSignature)?;
        }
        Ok(response)
    }
}

/// Parses `[ALGORITHM:]NAME:SECRET`, the format of `dig -y` and `nsupdate -y`.
fn parse_tsig_key(text: &str) -> Result<TSigner, KeyError> {
    let parts: Vec<&str> = text.split(':').collect();
    let (algorithm, name, secret) = match parts.as_slice() {
        [name, secret] => ("hmac-sha256", name, secret),
        [algorithm, name, secret] => (*algorithm, name, secret),
        _ => return Err(KeyError::Format),
    };
    let algorithm = match algorithm.to_ascii_lowercase().as_str() {
        "hmac-sha256" => TsigAlgorithm::HmacSha256,
        "hmac-sha384" => TsigAlgorithm::HmacSha384,
        "hmac-sha512" => TsigAlgorithm::HmacSha512,
        _ => return Err(KeyError::Algorithm),
    };
    let secret = BASE64.decode(secret.as_bytes()).map_err(|_| KeyError::Format)?;
    let name = Name::from_ascii(name).map_err(|_| KeyError::Format)?;
    TSigner::new(secret, algorithm, name, TSIG_FUDGE_SECS)
        .map_err(|error| KeyError::Signer(Box::new(error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tsig_key_is_parsed_in_dig_format() {
        let parse = |text: &str| {
            parse_tsig_key(text)
                .map(|key| format!("{} {} {:?}", key.algorithm(), key.signer_name(), key.key()))
        };
        assert_eq!(parse("lvsmesh:AQI=").unwrap(), "hmac-sha256 lvsmesh. [1, 2]");
        assert_eq!(parse("HMAC-SHA512:lvsmesh.:AQI=").unwrap(), "hmac-sha512 lvsmesh. [1, 2]");
        for (text, expected) in [
            ("AQI=", "dig -y"),
            ("lvsmesh:secret", "dig -y"),
            ("hmac-md5:lvsmesh:AQI=", "must be hmac-sha256"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("secret\""), "{text}: {error}");
        }
    }
}
