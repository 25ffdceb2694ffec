//! The URLs and addresses that a user may name. Without these rules a user could make a node send
//! requests into its own network.
//!
//! A device registers the URL to which the node posts its Web Push notifications. So the URL's host
//! must be public, unless the operator lists it in `push.allowed_private_hosts` ([`AllowedHosts`]).
//! [`parse_url`] checks literal addresses. The HTTP client checks those of a name with
//! [`is_allowed`].

use std::net::IpAddr;
use std::sync::LazyLock;

use carillon_config::Cidr;
use carillon_config::push::AllowedHosts;
use http::Uri;
use rustls::pki_types::DnsName;

/// Maximum length of a Web Push URL, in bytes.
const URL_BYTES_MAX: usize = 2_048;
/// The domains of the providers of Chrome, Firefox, Safari and Edge.
const BROWSER_DOMAINS: [&str; 4] = [
    "fcm.googleapis.com",
    "push.services.mozilla.com",
    "push.apple.com",
    "notify.windows.com",
];

/// The ranges that the internet does not route, or that lead to other ranges.
static PRIVATE: LazyLock<Vec<Cidr>> = LazyLock::new(|| {
    let ranges = [
        "0.0.0.0/8",
        "10.0.0.0/8",
        "100.64.0.0/10",
        "127.0.0.0/8",
        // The host of a virtual machine in Azure.
        "168.63.129.16/32",
        "169.254.0.0/16",
        "172.16.0.0/12",
        "192.0.0.0/24",
        "192.0.2.0/24",
        "192.88.99.0/24",
        "192.168.0.0/16",
        "198.18.0.0/15",
        "198.51.100.0/24",
        "203.0.113.0/24",
        "224.0.0.0/3",
        // All but 2000::/3: loopback, mapped, NAT64, unique local, link-local and multicast.
        "::/3",
        "4000::/2",
        "8000::/1",
        // Teredo, documentation and 6to4.
        "2001::/23",
        "2001:db8::/32",
        "2002::/16",
        "3fff::/20",
    ];
    let parse = |range| Cidr::parse(range).expect("a constant CIDR");
    ranges.into_iter().map(parse).collect()
});

/// Whether a node may connect to this address for a user. An IPv4 address in its mapped IPv6 form
/// matches no IPv4 range, allowed or private. It falls under `::/3`.
pub fn is_allowed(address: IpAddr, allowed: &AllowedHosts) -> bool {
    allowed.has_address(address) || !PRIVATE.iter().any(|range| range.contains(address))
}

/// Parses a Web Push URL into its canonical form: scheme and host in lower case, and no trailing
/// dot, default port or fragment. The error says what is wrong with it. The client checks the
/// addresses of a host name when it connects.
pub fn parse_url(url: &str, allowed: &AllowedHosts) -> Result<Uri, &'static str> {
    const MALFORMED: &str = "must have the form https://HOST/PATH";
    if url.len() > URL_BYTES_MAX {
        return Err("must have at most 2048 bytes");
    }
    let uri: Uri = url.parse().map_err(|_| MALFORMED)?;
    let authority = uri.authority().ok_or(MALFORMED)?;
    let host = authority.host();

    // This rejects `user@host`, and a port that is no valid number.
    let has_only_host_and_port = match authority.port_u16() {
        Some(port) => authority.as_str() == format!("{host}:{port}"),
        None => authority.as_str() == host,
    };
    if !url.is_ascii() || !has_only_host_and_port {
        return Err(MALFORMED);
    }
    let host = canonical_host(host, allowed)?;
    let (scheme, default_port) = match uri.scheme_str() {
        Some("https") => ("https", 443),
        Some("http") if allowed.has_host(&host) => ("http", 80),
        _ => {
            return Err(
                "must begin with https://, unless its host is in push.allowed_private_hosts",
            );
        }
    };
    let port = authority.port_u16().filter(|port| *port != default_port);
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    let query = uri
        .query()
        .map(|query| format!("?{query}"))
        .unwrap_or_default();
    let canonical = format!("{scheme}://{host}{port}{}{query}", uri.path());
    canonical.parse().map_err(|_| MALFORMED)
}

/// Checks a host, and returns its one spelling.
fn canonical_host(host: &str, allowed: &AllowedHosts) -> Result<String, &'static str> {
    let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) if !is_allowed(address, allowed) => {
            Err("has a private address that is not in push.allowed_private_hosts")
        }
        Ok(IpAddr::V4(address)) => Ok(address.to_string()),
        Ok(IpAddr::V6(address)) => Ok(format!("[{address}]")),
        Err(_) if is_dns_name(&host) => Ok(host),
        Err(_) => Err("must have a valid DNS name or IP address as its host"),
    }
}

/// Whether TLS accepts a lowercase name, and no resolver reads it as a number, such as `0x0a000001`.
fn is_dns_name(host: &str) -> bool {
    let last = host.rsplit('.').next().unwrap_or_default();
    let is_number = match last.strip_prefix("0x") {
        Some(digits) => digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => last.bytes().all(|byte| byte.is_ascii_digit()),
    };
    !is_number && DnsName::try_from(host).is_ok()
}

/// Whether the answers of a URL's host say something about the cluster's Web Push key. Rejections
/// of that key become a problem that operators see. Any other host may belong to a user, who could
/// raise or clear that problem at will.
pub fn is_trusted(uri: &Uri, allowed: &AllowedHosts) -> bool {
    let host = uri.host().unwrap_or_default().to_ascii_lowercase();
    let is_within = |domain: &str| {
        host.strip_suffix(domain)
            .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    allowed.has_host(&host) || BROWSER_DOMAINS.into_iter().any(is_within)
}

/// The origin of a URL as RFC 6454 writes it: in lower case, without the default port. It is the
/// audience of the token that authorizes a notification.
pub fn origin(uri: &Uri) -> String {
    let scheme = uri.scheme_str().unwrap_or_default();
    let host = uri.host().unwrap_or_default().to_ascii_lowercase();
    match (scheme, uri.port_u16()) {
        (_, None) | ("https", Some(443)) | ("http", Some(80)) => format!("{scheme}://{host}"),
        (_, Some(port)) => format!("{scheme}://{host}:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use carillon_config::push::PushConfig;

    use super::*;

    #[test]
    fn only_browser_providers_and_listed_hosts_are_trusted() {
        let config = PushConfig {
            allowed_private_hosts: vec!["ntfy".to_owned()],
            ..Default::default()
        };
        let allowed = config.allowed_hosts().expect("valid");
        for (host, expected) in [
            ("FCM.googleapis.com", true),
            ("web.push.apple.com", true),
            ("ntfy:81", true),
            ("example.com", false),
            ("evilpush.apple.com", false),
            ("fcm.googleapis.com.example.com", false),
        ] {
            let uri = parse_url(&format!("https://{host}/a"), &allowed).expect(host);
            assert_eq!(is_trusted(&uri, &allowed), expected, "{host}");
        }
    }

    #[test]
    fn url_must_be_public_https_unless_listed() {
        let config = PushConfig {
            allowed_private_hosts: vec!["ntfy".to_owned(), "10.1.0.0/16".to_owned()],
            ..Default::default()
        };
        let allowed = config.allowed_hosts().expect("valid");
        for (url, expected) in [
            (
                "https://Push.example.com:443/a?b",
                "https://push.example.com",
            ),
            ("https://8.8.8.8:8443/a", "https://8.8.8.8:8443"),
            ("https://[2606:4700::1]/a", "https://[2606:4700::1]"),
            ("http://ntfy/up1?up=1", "http://ntfy"),
            ("http://10.1.2.3:81/a", "http://10.1.2.3:81"),
        ] {
            assert_eq!(origin(&parse_url(url, &allowed).expect(url)), expected);
        }
        for (url, expected) in [
            ("HTTP://10.1.2.3:81/Case#x", "http://10.1.2.3:81/Case"),
            (
                "http://NTFY.:80/a/../%2f?B=%2F",
                "http://ntfy/a/../%2f?B=%2F",
            ),
            ("https://[2606:4700:0::A]:443/a", "https://[2606:4700::a]/a"),
        ] {
            assert_eq!(parse_url(url, &allowed).expect(url).to_string(), expected);
        }
        let long = format!("https://example.com/{}", "a".repeat(URL_BYTES_MAX));
        for url in [
            "",
            "/a",
            "example.com",
            "http://example.com/a",
            "ftp://ntfy/a",
            "https://ntfy@example.com/a",
            "https://example.com:99999/a",
            "https://127.0.0.1/a",
            "https://0.0.0.0/a",
            "https://127.0.0.1./a",
            "https://0x0a000001/",
            "https://167772161/",
            "https://012.0.0.1/",
            "https://10.0X1/",
            "https://a..example.com/",
            "https://example.com../",
            "https://10.2.0.1/a",
            "https://169.254.169.254/a",
            "https://[127.0.0.1]/a",
            "https://[::1]/a",
            "https://[::ffff:10.1.0.1]/a",
            "https://[64:ff9b::a00:1]/a",
            "https://[2002:a00:1::]/a",
            "https://[fd00::1]/a",
            "https://[fe80::1%25eth0]/a",
            long.as_str(),
        ] {
            assert!(parse_url(url, &allowed).is_err(), "{url}");
        }
    }
}
