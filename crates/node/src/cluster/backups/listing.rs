//! Leaves the objects out of an S3 listing whose names object_store cannot represent.
//!
//! That library fails a whole listing on a name such as `backups//notes.txt`. No backup has such a name,
//! and somebody else's object must not stop the backups.

use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::path::Path as ObjectKey;
use std::pin::Pin;

/// Makes the usual HTTP client, with its listings filtered.
#[derive(Debug)]
pub(super) struct TolerantListings;

impl HttpConnector for TolerantListings {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Filtering(
            ReqwestConnector::default().connect(options)?,
        )))
    }
}

#[derive(Debug)]
struct Filtering(HttpClient);

type Responding<'a> = Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'a>>;

impl HttpService for Filtering {
    fn call<'this: 'future, 'future>(&'this self, request: HttpRequest) -> Responding<'future> {
        let is_listing = request
            .uri()
            .query()
            .is_some_and(|it| it.contains("list-type="));
        Box::pin(async move {
            let response = self.0.execute(request).await?;
            if !is_listing {
                return Ok(response);
            }
            let (head, body) = response.into_parts();
            let xml = filtered(&String::from_utf8_lossy(&body.bytes().await?));
            Ok(HttpResponse::from_parts(head, xml.into()))
        })
    }
}

fn filtered(xml: &str) -> String {
    let is_usable = |entry: &str| {
        let key = entry
            .split_once("<Key>")
            .and_then(|(_, rest)| rest.split_once("</Key>"));
        // A control character arrives as a reference such as `&#x1;`, and an apostrophe may.
        let key = key.map(|(key, _)| key.replace("&#39;", "'").replace("&#34;", "\""));
        key.is_some_and(|key| !key.contains("&#") && ObjectKey::parse(key).is_ok())
    };
    retain(
        &retain(xml, "CommonPrefixes", |_| false),
        "Contents",
        is_usable,
    )
}

/// The document with only those elements of this name that `keeps` accepts.
fn retain(xml: &str, element: &str, keeps: impl Fn(&str) -> bool) -> String {
    let (open, close) = (format!("<{element}>"), format!("</{element}>"));
    let mut pieces = xml.split(&open);
    let mut kept = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece.split_once(&close) {
            Some((entry, after)) if !keeps(entry) => kept += after,
            _ => kept.extend([&*open, piece]),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_that_would_fail_the_listing_are_left_out() {
        let object = |key| format!("<Contents><Key>{key}</Key><Size>1</Size></Contents>");
        let [good, odd, control] = ["p/a.backup", "p/..", "p/a&#x1;"].map(object);
        let folder = "<CommonPrefixes><Prefix>p//</Prefix></CommonPrefixes>";
        let listed = filtered(&format!(
            "<R>{odd}{good}{control}{folder}<Next>1</Next></R>"
        ));
        assert_eq!(listed, format!("<R>{good}<Next>1</Next></R>"));
    }
}
