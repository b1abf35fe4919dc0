//! The HTTP client of 0.1.0, as a wrapper around [`Request`].

use http::Method;

pub use crate::external_clients::http::Lines;
use crate::external_clients::http::Request;
pub use crate::external_clients::http_exchange::*;
use crate::external_clients::secret_files::Secrets;
use crate::external_clients::tls::Tls;

#[derive(Clone, Copy, Debug)]
pub struct Page<'a> {
    pub url: &'a str,
    pub token_file: Option<&'a str>,
    pub verify: bool,
}

impl Page<'_> {
    pub async fn ask(
        &self,
        secrets: &Secrets,
        sent: Option<String>,
        most: usize,
    ) -> Result<Answer, String> {
        let tls = (&Default::default(), self.verify);
        let mut request = Request::with_files(self.url, self.token_file, tls, secrets)
            .map_err(|error| error.to_string())?;
        request.body = sent.map(|body| (Method::POST, body.into()));
        request.fetch(most).await.map_err(|error| error.to_string())
    }
}

#[derive(Clone, Debug)]
pub struct Asked<'a> {
    pub url: &'a str,
    pub authorization: Option<String>,
    pub authorities: Option<&'a str>,
    pub verify: bool,
    pub sent: Option<(Method, String)>,
}

impl Asked<'_> {
    pub async fn answer(self, extent: BodyLimit) -> Result<Answer, String> {
        self.request().fetch(extent).await.map_err(|error| error.to_string())
    }

    pub async fn answer_to(
        self,
        media_type: &'static str,
        extent: BodyLimit,
    ) -> Result<Answer, String> {
        let request = Request { media_type, ..self.request() };
        request.fetch(extent).await.map_err(|error| error.to_string())
    }

    pub async fn lines(self, longest: usize) -> Result<Lines, String> {
        self.request().lines(longest).await.map_err(|error| error.to_string())
    }

    fn request(self) -> Request {
        let tls = Tls {
            verify: self.verify,
            authorities: self.authorities.map(Into::into),
            identity: None,
        };
        Request {
            authorization: self.authorization.map(Into::into),
            body: self.sent.map(|(method, body)| (method, body.into())),
            ..Request::new(self.url, tls)
        }
    }
}
