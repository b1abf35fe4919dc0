//! Tests of TLS to the agent and to the trace collector.

use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tonic::transport::{Certificate, Identity, ServerTlsConfig};

use crate::agent::{Behaviour, MockAgent, serve, start_agent};
use crate::{lvsctl_command, run_command, run_lvsctl, write_file};

struct TestCa {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl TestCa {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// Issues a certificate for `name`. Returns the certificate and its key as PEM.
    fn issue(&self, name: &str) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mutual_tls_rejects_foreign_client_and_foreign_server() {
    let (fleet_ca, foreign_ca) = (TestCa::new(), TestCa::new());
    let (cert, key) = fleet_ca.issue("lvsmesh");
    let tls = ServerTlsConfig::new()
        .identity(Identity::from_pem(cert, key))
        .client_ca_root(Certificate::from_pem(&fleet_ca.pem))
        .timeout(Duration::from_secs(5));
    let agent = serve(MockAgent::default(), Some(tls)).await.to_string();

    let directory = tempfile::tempdir().unwrap();
    let run_version = async |ca: &TestCa, signer: &TestCa| {
        let (cert, key) = signer.issue("ann");
        let files = [("ca", &ca.pem), ("cert", &cert), ("key", &key)]
            .map(|(name, text)| write_file(directory.path(), name, text).display().to_string());
        let [ca, cert, key] = &files;
        run_lvsctl(&["--endpoint", &agent, "--ca", ca, "--cert", cert, "--key", key, "version"])
            .await
    };

    let trusted = run_version(&fleet_ca, &fleet_ca).await;
    assert_eq!(trusted.code, 0, "{}", trusted.stderr);
    assert!(trusted.stdout.contains("node lvs-1 of fleet blue"), "{}", trusted.stdout);
    // The client's first write races with the agent's alert. Repeat to check that both orders give the same error.
    for _ in 0..5 {
        let foreign_client = run_version(&fleet_ca, &foreign_ca).await;
        assert_eq!(foreign_client.code, 9, "{}", foreign_client.stderr);
        assert!(
            foreign_client.stderr.contains("received fatal alert"),
            "{}",
            foreign_client.stderr
        );
    }
    let foreign_server = run_version(&foreign_ca, &fleet_ca).await;
    assert_eq!(foreign_server.code, 9, "{}", foreign_server.stderr);
    let plaintext = run_lvsctl(&["--endpoint", &agent, "--insecure", "version"]).await;
    assert_eq!(plaintext.code, 9, "{}", plaintext.stderr);
    assert!(
        plaintext.stderr.contains("this agent requires a client certificate"),
        "{}",
        plaintext.stderr
    );
}

/// The OTLP endpoint is an `https://` URL, and `SSL_CERT_FILE` makes the system trust its CA.
#[tokio::test(flavor = "multi_thread")]
async fn spans_are_exported_to_tls_collector() {
    use std::io::Read as _;

    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};

    let ca = TestCa::new();
    let (cert, key) = ca.issue("127.0.0.1");
    let provider = lvsmesh_common::tls::crypto_provider();
    let mut tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![CertificateDer::from_pem_slice(cert.as_bytes()).unwrap()],
            PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap(),
        )
        .unwrap();
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("https://{}", listener.local_addr().unwrap());
    let collector = tokio::task::spawn_blocking(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        let mut tls = rustls::ServerConnection::new(tls.into()).unwrap();
        let mut first = [0; 14];
        rustls::Stream::new(&mut tls, &mut stream).read_exact(&mut first).map(|()| first)
    });

    let directory = tempfile::tempdir().unwrap();
    let (agent, _) = start_agent(Behaviour::Healthy).await;
    let mut command = lvsctl_command(&["--endpoint", &agent, "--insecure", "version"]);
    command
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint)
        .env("SSL_CERT_FILE", write_file(directory.path(), "authorities.pem", &ca.pem));
    let output = run_command(command).await;
    assert_eq!(output.code, 0, "{}", output.stderr);
    assert_eq!(&collector.await.unwrap().expect("it trusts the receiver"), b"PRI * HTTP/2.0");
}
