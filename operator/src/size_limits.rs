//! Limits the size of the objects that the operator reads from the API server.
//! Kubernetes nodes and error responses pass unchanged.
//!
//! The process wraps its client once, with [`limit`]. The filter is a byte scanner that holds one
//! field at a time, and relies on valid JSON from the API server. For example,
//! `{"metadata":{"name":"a"},"spec":HUGE}` becomes `{"metadata":{"name":"a"},"spec":null}`. Keys
//! are compared with their quotes.
//!
//! Tenants can store a megabyte in each object. Parsed, it takes a hundred times as much memory, and
//! deep nesting fails the list of all tenants. So the client replaces each field that exceeds a limit
//! with `null`, before anything buffers or parses the response.

use std::task::{Context, Poll};

use axum::body::Body;
use futures_util::TryStreamExt as _;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use kube::Client;
use tonic::codegen::Service;

/// Keys whose values contain objects or their metadata. The limits apply to each field in them.
/// A list has its objects in `items`, and an event of a watch has one in `object`.
const ENVELOPES: [&[u8]; 3] = [b"\"items\"", b"\"object\"", b"\"metadata\""];
/// Maximum number of JSON values in a field.
const VALUES_MAX: usize = 4_096;
/// Maximum nesting of a field.
const DEPTH_MAX: usize = 32;

/// Maximum size of a field. The objects of a valid spec stay below it.
fn bytes_max(key: &[u8]) -> usize {
    match key {
        // The operator never reads it, so it always becomes null.
        b"\"managedFields\"" => 0,
        // The operator reads Secrets and ConfigMaps one at a time, and Kubernetes limits them to
        // 1 MiB. Base64 adds a third.
        b"\"data\"" | b"\"binaryData\"" => 2 << 20,
        b"\"annotations\"" => 512 << 10,
        // It has up to five specs as text.
        b"\"status\"" => 768 << 10,
        b"\"spec\"" => 256 << 10,
        _ => 32 << 10,
    }
}

/// Returns a client whose responses have no field that exceeds a limit.
pub fn limit(client: Client) -> Client {
    let namespace = client.default_namespace().to_owned();
    Client::new(Limited(client), namespace)
}

struct Limited(Client);

impl Service<Request<kube::client::Body>> for Limited {
    type Response = Response<Body>;
    type Error = kube::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, kube::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<kube::client::Body>) -> Self::Future {
        let client = self.0.clone();
        // Tenants cannot write Kubernetes nodes, and their lists of images may be long.
        let is_trusted = request.uri().path().starts_with("/api/v1/nodes");
        Box::pin(async move {
            let response = client.send(request).await?.map(Body::new);
            // An error may not be JSON.
            if is_trusted || !response.status().is_success() {
                return Ok(response);
            }
            Ok(response.map(|body| {
                let (chunks, mut field) = (body.into_data_stream(), Field::default());
                Body::from_stream(chunks.map_ok(move |chunk| field.filter(&chunk)))
            }))
        })
    }
}

/// The field that is being received, from the first quote of its key.
#[derive(Default)]
struct Field {
    text: Vec<u8>,
    /// The length of the key and the field's maximum size, once the key is complete.
    key: Option<(usize, usize)>,
    depth: usize,
    /// An estimate of the number of values: the commas and opening brackets outside of strings.
    values: usize,
    is_in_string: bool,
    is_escaped: bool,
    is_too_large: bool,
}

impl Field {
    /// Takes the next part of a JSON stream. Returns the bytes before the first incomplete field.
    fn filter(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut output = Vec::new();
        for &byte in chunk {
            // Outside of a field, only a quote begins one. So the brackets of an envelope pass
            // through, and `depth` counts only those within the field.
            let has_begun = !self.text.is_empty() || byte == b'"';
            if has_begun && !self.ends_at(byte) {
                self.push(byte);
                continue;
            }
            // This byte ends a field, or lies between two. Emit the field, which may be empty, and
            // reset.
            let field = std::mem::take(self);
            match field.key {
                Some((key_bytes, _)) if field.is_too_large => {
                    output.extend_from_slice(&field.text[..key_bytes]);
                    output.extend_from_slice(b":null");
                }
                _ => output.extend_from_slice(&field.text),
            }
            output.push(byte);
        }
        output
    }

    /// Whether the field ends before this byte. An envelope ends at its key, so its fields count alone.
    fn ends_at(&self, byte: u8) -> bool {
        match byte {
            _ if self.is_in_string || self.depth > 0 => false,
            b',' | b'}' | b']' => true,
            b':' => ENVELOPES.contains(&self.text.as_slice()),
            _ => false,
        }
    }

    /// Adds a byte to the field. After a limit is exceeded, only tracks the nesting, to find the field's end.
    fn push(&mut self, byte: u8) {
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'\\' => self.is_escaped = true,
            b'"' => self.is_in_string = !self.is_in_string,
            _ if self.is_in_string => {}
            b':' if self.depth == 0 => self.key = Some((self.text.len(), bytes_max(&self.text))),
            b'{' | b'[' => (self.depth, self.values) = (self.depth + 1, self.values + 1),
            b'}' | b']' => self.depth -= 1,
            b',' => self.values += 1,
            _ => {}
        }
        self.is_too_large |= self.values > VALUES_MAX
            || self.depth > DEPTH_MAX
            || self.key.is_some_and(|(_, max)| self.text.len() > max);
        if !self.is_too_large {
            self.text.push(byte);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn filtered(text: &str, chunk_bytes: usize) -> String {
        let (chunks, mut field) = (text.as_bytes().chunks(chunk_bytes), Field::default());
        let output = chunks.flat_map(|chunk| field.filter(chunk));
        String::from_utf8(output.collect()).expect("UTF-8")
    }

    #[test]
    fn usual_objects_are_unchanged_wherever_chunks_end() {
        let object = json!({
            "metadata": {"name": "chat", "annotations": {"a": "\"},[:\\", "items": "ü"}},
            "spec": {"list": [1, {"metadata": {"managedFields": []}}], "empty": {}},
            "count": 1,
        });
        let event = json!({"type": "ADDED", "object": object});
        let list = json!({"items": [object, object], "metadata": {}});
        let text = format!("{event}\n{list:#}\n{object}\n{{\"items\":null}}");
        for chunk_bytes in [1, 7, text.len()] {
            assert_eq!(filtered(&text, chunk_bytes), text);
        }
    }

    #[test]
    fn large_or_deep_field_becomes_null_and_spares_the_others() {
        let long = format!("\"{}\"", "a".repeat(600 << 10));
        let many = format!("[{}0]", "{},".repeat(VALUES_MAX));
        let deep = "[".repeat(1_000) + &"]".repeat(1_000);
        for junk in [long, many, deep] {
            let metadata = format!(r#"{{"annotations":{junk},"managedFields":[],"name":"a"}}"#);
            let object = format!(r#"{{"metadata":{metadata},"spec":{junk},"status":{{"a":1}}}}"#);
            let list = filtered(&format!(r#"{{"items":[{object},{{"spec":2}}]}}"#), 1_000);
            let metadata = json!({"annotations": null, "managedFields": null, "name": "a"});
            let object = json!({"metadata": metadata, "spec": null, "status": {"a": 1}});
            let list: Value = serde_json::from_str(&list).expect("JSON");
            assert_eq!(list, json!({"items": [object, {"spec": 2}]}));
        }
    }
}
