//! Sends the requests to a discovery service. As in etcd, only `--discovery-proxy` names a proxy, not the environment.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use quorate_client::http::{Client, InvalidUrl, Location, Proxies, Proxy};
use quorate_client::{ClientTls, ClientTlsOptions};
use tokio::runtime::Handle;

use super::Error;
use super::v2::{UrlService, Web, WebRequest, WebResponse};
use crate::peer::dial::DIAL_TIMEOUT;

pub struct HttpWeb {
    runtime: Handle,
    client: Client,
    base: Location,
}

impl HttpWeb {
    /// The service at `--discovery`. `proxy` is `--discovery-proxy` or empty. Without `ca`, the system's roots apply.
    pub fn service(runtime: Handle, url: &str, proxy: &str, ca: Option<PathBuf>) -> Result<UrlService<Self>, Error> {
        let invalid = |flag| move |error: InvalidUrl| Error::Url(flag, error.to_string());
        let base = Location::parse(url).map_err(invalid("--discovery"))?;
        let proxies = match proxy {
            "" => Proxies::default(),
            proxy => Proxies::always(Proxy::parse(proxy).map_err(invalid("--discovery-proxy"))?),
        };
        let trust = |ca| {
            ClientTls::load(ClientTlsOptions {
                trusted_ca_file: Some(ca),
                ..ClientTlsOptions::default()
            })
        };
        let tls = ca.map(trust).transpose();
        let tls = tls.map_err(|error| Error::Settings(format!("--discovery-cacert: {error}")))?;
        let client = Client::new(tls.map(Arc::new)).with_connect_timeout(DIAL_TIMEOUT);
        let client = client.with_proxies(proxies).with_redirects();
        Ok(UrlService {
            url: format!("{}/TOKEN", base.server),
            web: Self { runtime, client, base },
        })
    }
}

impl Web for HttpWeb {
    fn send(&self, web_request: &WebRequest) -> Result<WebResponse, String> {
        let request = request(&self.base, web_request).map_err(|error| error.to_string())?;
        let response = self.client.send(&self.base.server, request, web_request.timeout);
        let response = self.runtime.block_on(response).map_err(|error| error.to_string())?;
        let index = response.headers().get("x-etcd-index");
        let index = index.and_then(|index| index.to_str().ok()?.parse().ok());
        Ok(WebResponse {
            status: response.status().as_u16(),
            index: index.unwrap_or(0),
            body: response.into_body(),
        })
    }
}

fn request(base: &Location, web_request: &WebRequest) -> http::Result<Request<Bytes>> {
    let target = join(base, &web_request.target);
    let mut request = match web_request.form {
        Some(_) => Request::put(target).header(CONTENT_TYPE, "application/x-www-form-urlencoded"),
        None => Request::get(target),
    };
    if let Some(login) = &base.authorization {
        request = request.header(AUTHORIZATION, login);
    }
    request.body(web_request.form.clone().unwrap_or_default().into())
}

/// Appends a path and a query to those of the discovery URL. Empty segments are dropped, as by Go's `path.Join`.
fn join(base: &Location, target: &str) -> String {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let segments = base.target.path().split('/').chain(path.split('/'));
    let path = segments.filter(|name| !name.is_empty()).collect::<Vec<_>>().join("/");
    match (base.target.query().unwrap_or_default(), query) {
        ("", "") => format!("/{path}"),
        ("", query) | (query, "") => format!("/{path}?{query}"),
        (given, ours) => format!("/{path}?{ours}&{given}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_appended_to_the_clean_path_and_the_query_stays() {
        for (url, target, expected) in [
            ("http://d//a/./t/", "/_config/size", "/a/t/_config/size"),
            ("http://d/t?key=1#x", "", "/t?key=1"),
            ("http://d/t?key=1", "/a?prevExist=false", "/t/a?prevExist=false&key=1"),
            ("http://d", "?wait=true", "/?wait=true"),
        ] {
            assert_eq!(join(&Location::parse(url).unwrap(), target), expected);
        }
    }
}
