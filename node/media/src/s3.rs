//! Signs URLs of S3 for a content length, which `object_store` does not support.
//!
//! With the length in the signature, S3 itself rejects an upload of another size than the node has
//! allowed.
//!
//! `object_store` signs the URL first, and so chooses the endpoint, the region and the time. This
//! module then signs it again with more headers. The algorithm is Signature Version 4:
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/sigv4-query-string-auth.html>.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::{digest, hmac};
use carillon_objects::Reloading;
use http::{HeaderMap, Method};
use object_store::aws::{AmazonS3, AwsCredential};
use object_store::path::Path;
use object_store::signer::{SignedUrlOptions, Signer, Url};

/// Signs URLs of a bucket, with any headers and query parameters.
#[derive(Debug)]
pub(super) struct S3Signer(pub Arc<Reloading<AmazonS3>>);

#[tonic::async_trait]
impl Signer for S3Signer {
    async fn signed_url(
        &self,
        method: Method,
        path: &Path,
        expires_in: Duration,
    ) -> object_store::Result<Url> {
        self.0.current().signed_url(method, path, expires_in).await
    }

    async fn signed_url_opts(
        &self,
        method: Method,
        path: &Path,
        expires_in: Duration,
        options: &SignedUrlOptions,
    ) -> object_store::Result<Url> {
        // The client may be reloaded at any time. Both signatures use the same one.
        let s3 = self.0.current();
        let mut url = s3.signed_url(method.clone(), path, expires_in).await?;
        url.query_pairs_mut().extend_pairs(&options.extra_query);
        let credential = s3.credentials().get_credential().await?;
        sign_again(url, &method, &options.signed_headers, &credential).ok_or_else(|| {
            object_store::Error::Generic {
                store: "S3",
                source: "cannot add headers to a signed URL".into(),
            }
        })
    }
}

/// Replaces the signature of a URL with one that also covers `headers`. Returns `None` if the URL
/// is not signed, or a header is not text.
fn sign_again(
    mut url: Url,
    method: &Method,
    headers: &HeaderMap,
    credential: &AwsCredential,
) -> Option<Url> {
    // The canonical headers: sorted by name, with single spaces in their values.
    let port = url.port().map(|port| format!(":{port}"));
    let host = format!("{}{}", url.host_str()?, port.unwrap_or_default());
    let mut signed = BTreeMap::from([("host", host)]);
    for (name, value) in headers {
        let words: Vec<&str> = value.to_str().ok()?.split_whitespace().collect();
        signed.insert(name.as_str(), words.join(" "));
    }
    let names = signed.keys().copied().collect::<Vec<_>>().join(";");

    let mut query: BTreeMap<String, String> = url.query_pairs().into_owned().collect();
    // The credential is `KEY_ID/DATE/REGION/s3/aws4_request`. All after the key id is the scope.
    let scope = query.get("X-Amz-Credential")?.split_once('/')?.1.to_owned();
    let date = query.get("X-Amz-Date")?.clone();
    query.remove("X-Amz-Signature");
    // Temporary credentials may have been renewed since the first signature.
    query.remove("X-Amz-Security-Token");
    let token = credential.token.clone();
    query.extend(token.map(|token| ("X-Amz-Security-Token".to_owned(), token)));
    let key_id = &credential.key_id;
    query.insert("X-Amz-Credential".to_owned(), format!("{key_id}/{scope}"));
    query.insert("X-Amz-SignedHeaders".to_owned(), names.clone());
    // S3 sorts by the escaped names. The map's order is the same while no name needs escaping.
    let pairs = query
        .iter()
        .map(|(name, value)| format!("{}={}", escaped(name), escaped(value)));
    let query = pairs.collect::<Vec<_>>().join("&");

    let lines = signed
        .iter()
        .map(|(name, value)| format!("{name}:{value}\n"));
    let (path, lines) = (url.path(), lines.collect::<Vec<_>>().concat());
    // The body is unknown when the URL is signed, so the signature covers only its declared
    // headers.
    let request = format!("{method}\n{path}\n{query}\n{lines}\n{names}\nUNSIGNED-PAYLOAD");
    let request = hex(digest::digest(&digest::SHA256, request.as_bytes()).as_ref());
    let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{request}");
    // Each part of the scope derives the next key, and the last key signs the text.
    let mut tag = format!("AWS4{}", credential.secret_key).into_bytes();
    for part in scope.split('/').chain([text.as_str()]) {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &tag);
        tag = hmac::sign(&key, part.as_bytes()).as_ref().to_vec();
    }
    url.set_query(Some(&format!("{query}&X-Amz-Signature={}", hex(&tag))));
    Some(url)
}

/// Percent-encodes all but the unreserved characters of RFC 3986.
pub(super) fn escaped(text: &str) -> String {
    let escape = |byte: u8| {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    text.bytes().map(escape).collect()
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().map(|byte| format!("{byte:02x}"));
    digits.collect::<Vec<_>>().concat()
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use http::header::CONTENT_TYPE;
    use object_store::aws::AmazonS3Builder;

    use super::*;

    #[tokio::test]
    async fn signature_equals_that_of_the_library_for_headers_that_it_supports() {
        for endpoint in ["https://s3.example.com", "http://[::1]:9000/base"] {
            let s3 = AmazonS3Builder::new()
                .with_url("s3://chat")
                .with_endpoint(endpoint)
                .with_allow_http(true)
                .with_region("eu-west-1")
                .with_access_key_id("id")
                .with_secret_access_key("secret")
                .with_token("a+b/c=~*");
            let s3 = s3.build().expect("a client without requests");
            let kind = HeaderValue::from_static("text/plain;  charset=utf-8");
            let options = SignedUrlOptions::default().with_signed_header(CONTENT_TYPE, kind);
            let (path, ttl) = (Path::from("a=b/new/1"), Duration::from_secs(60));
            let theirs = s3.signed_url_opts(Method::PUT, &path, ttl, &options).await;
            let theirs = theirs.expect("signed");
            let credential = s3.credentials().get_credential().await.expect("static");
            let headers = &options.signed_headers;
            let ours = sign_again(theirs.clone(), &Method::PUT, headers, &credential);
            let query = |url: &Url| url.query_pairs().into_owned().collect::<BTreeMap<_, _>>();
            assert_eq!(query(&ours.expect("signed")), query(&theirs));
        }
    }
}
