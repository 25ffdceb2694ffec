//! `carillon push`, with a provider of Web Push on this machine.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};

use serde_json::json;

use super::Place;

/// The keys of the example in RFC 8291.
const PUBLIC_KEY: &str =
    "BCVxsr7N/eNgVRqvHtD0zTZsEc6+VV+JvLexhqUzORcxaOzi6+AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4=";
const AUTH_SECRET: &str = "BTBZMqHH6r4Tts7J/aSIgg==";

/// Starts a provider that answers one request with each status, and returns its URL.
fn provider(statuses: [&'static str; 2]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/push", listener.local_addr().expect("bound"));
    std::thread::spawn(move || -> std::io::Result<()> {
        for status in statuses {
            let (mut stream, _) = listener.accept()?;
            stream.read_exact(&mut [0; 4])?;
            let headers = "content-length: 0\r\nconnection: close";
            stream.write_all(format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n").as_bytes())?;
            stream.shutdown(Shutdown::Write)?;
            // Closing with an unread request would reset the connection.
            std::io::copy(&mut stream, &mut std::io::sink())?;
        }
        Ok(())
    });
    url
}

pub fn web_chat_has_its_manifest_and_its_service_worker(place: &Place) {
    let address = format!("127.0.0.1:{}", place.base + 401);
    for (path, media_type, part) in [
        ("", "text/html", "manifest.webmanifest"),
        (
            "manifest.webmanifest",
            "application/manifest+json",
            "standalone",
        ),
        (
            "service-worker.js?user=pia",
            "text/javascript",
            "showNotification",
        ),
        ("icon.png", "image/png", "PNG"),
    ] {
        let mut stream = TcpStream::connect(&address).expect("the web port");
        let request =
            format!("GET /{path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).expect("written");
        let mut response = Vec::new();
        stream.read_to_end(&mut response).expect("read");
        let response = String::from_utf8_lossy(&response);
        let (head, body) = response.split_once("\r\n\r\n").expect("a response");
        assert!(
            head.contains(" 200 ") && head.contains(media_type),
            "/{path}: {head}"
        );
        assert!(body.contains(part), "/{path} lacks {part}");
    }
}

pub fn test_shows_the_answer_of_the_provider(place: &Place) {
    let info = place.call("pia", "GetServerInfo", &json!({}));
    let key = info["web_push_public_key"].as_str();
    assert_eq!(key.map(str::len), Some(PUBLIC_KEY.len()), "{info}");

    let target = json!({
        "device_id": "phone",
        "web_push_url": provider(["201 Created", "410 Gone"]),
        "public_key": PUBLIC_KEY,
        "auth_secret": AUTH_SECRET,
    });
    place.call("pia", "SetPushTarget", &target);
    let test = ["push", "test", "--user", "pia"];
    let tested = place.ask(&test);
    let result = &tested["devices"][0]["push_target"]["last_result"];
    assert_eq!(result["outcome"], "ACCEPTED", "{tested}");
    assert_eq!(place.ask(&["push", "list", "--user", "pia"]), tested);

    let output = place.carillon(&test).output().expect("it runs");
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(table.contains("unregistered"), "{output:?}");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let error = place.rejected(&test);
    assert!(error.contains("pia has no push target"), "{error}");
    assert!(error.contains("another user registers"), "{error}");

    place.call("pia", "SetPushTarget", &target);
    let sent = place.ask(&["push", "send", "--user", "pia", "--user", "pja", "Hello"]);
    assert_eq!(sent["unreachable_user_ids"], json!(["pja"]));

    // A target that its device deletes gets nothing either.
    place.call("pia", "SetPushTarget", &json!({"device_id": "phone"}));
    assert_eq!(place.rejected(&test), error);
    let sent = place.ask(&["push", "send", "--user", "pia", "--id", "sale", "Sale"]);
    assert_eq!(sent["notification_id"], "sale");
    assert_eq!(sent["unreachable_user_ids"], json!(["pia"]));

    place.ask(&["user", "ban", "pia"]);
    let send = ["push", "send", "--user", "pia", "--user", "pja", "Sale"];
    let output = place.carillon(&send).output().expect("it runs");
    let warnings = String::from_utf8_lossy(&output.stderr);
    for part in [
        "pia gets nothing: the user is banned",
        "pja gets nothing: the user has no device",
    ] {
        assert!(warnings.contains(part), "{output:?}");
    }
    for command in ["list", "test"] {
        let error = place.rejected(&["push", command, "--user", "pia"]);
        assert!(error.contains("notifications are paused"), "{error}");
        assert!(error.contains("carillon user reactivate pia"), "{error}");
    }
    place.ask(&["user", "reactivate", "pia"]);
}
