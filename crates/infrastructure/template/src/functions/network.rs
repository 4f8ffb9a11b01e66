//! DNS lookup and URL functions.

use std::net::ToSocketAddrs;

use go_compat::go_url::Url;
use go_compat::go_url_escaping;
use gtmpl_ng::{FuncError, Value};
use util::percent;

use crate::functions::{Arguments, Outcome, table};
use crate::value;

table! { pub(super) TABLE:
    "getHostByName", 1..=1 => host_by_name;
    "urlParse", 1..=1 => url_parse;
    "urlJoin", 1..=1 => url_join;
}

/// Returns a random address of the host. Go panics if there is none, which becomes a template
/// error.
fn host_by_name(arguments: &Arguments) -> Outcome {
    let name = arguments.string(0)?;
    let found = (name, 0)
        .to_socket_addrs()
        .map_err(|error| arguments.error(format!("lookup {name}: {error}")))?;
    let addresses: Vec<_> = found.map(|address| address.ip().to_string()).collect();
    match fastrand::choice(addresses) {
        Some(address) => Ok(address.into()),
        None => Err(arguments.error(format!("lookup {name}: no address"))),
    }
}

fn url_parse(arguments: &Arguments) -> Outcome {
    let parts = parse_url_parts(arguments.string(0)?)
        .map_err(|message| arguments.error(format!("unable to parse url: {message}")))?;
    Ok(Value::Map(parts.into_iter().map(|(key, text)| (key.to_owned(), text.into())).collect()))
}

fn url_join(arguments: &Arguments) -> Outcome {
    let entries = arguments.map(0)?;
    let part = |key: &str| -> Result<String, FuncError> {
        match entries.get(key) {
            None => Ok(String::new()),
            Some(Value::String(text)) => Ok(text.clone()),
            Some(other) => Err(arguments.error(format!(
                "unable to parse {key} key, must be of type string, but {} found",
                value::kind_name(other)
            ))),
        }
    };
    let optional = |key| part(key).map(|text| Some(text).filter(|it| !it.is_empty()));
    let user = optional("userinfo")?.map(|text| parse_url_parts(&format!("proto://{text}@host")));
    let user = user.transpose().map_err(|message| {
        arguments.error(format!("unable to parse userinfo in dict: {message}"))
    })?;
    let mut url = Url {
        scheme: part("scheme")?,
        opaque: optional("opaque")?,
        userinfo: user.map(|[.., (_, userinfo)]| userinfo).filter(|it| !it.is_empty()),
        host: percent_encode(&part("host")?, b"!'()*:[]<>\""),
        path: match part("path")? {
            path if path == "*" => path,
            path => go_url_escaping::escape(path.as_bytes()),
        },
        query: optional("query")?,
        fragment: optional("fragment")?.map(|text| percent_encode(&text, b"!'()*:@/?")),
    };
    // Go writes an empty authority between a scheme and a path. A path alone must not look like a
    // scheme.
    if url.host.is_empty() && url.userinfo.is_none() && !url.path.starts_with("//") {
        let has_colon = url.path.split('/').next().is_some_and(|first| first.contains(':'));
        let prefix = match url.scheme.is_empty() {
            true if has_colon => "./",
            false if !url.path.is_empty() => "//",
            _ => "",
        };
        url.opaque.get_or_insert(format!("{prefix}{}", url.path));
    }
    Ok(url.to_string().into())
}

/// Returns the parts of a URL, unescaped where Go unescapes them. The userinfo is last.
fn parse_url_parts(text: &str) -> Result<[(&'static str, String); 8], String> {
    let Url { scheme, userinfo: user, host, opaque, path, query, fragment } = Url::parse(text)?;
    let fail = |message: &str| format!("parse {text:?}: {message}");
    let unescape = |part: &str| {
        let bytes = go_url_escaping::decode(part).map_err(|message| fail(&message))?;
        String::from_utf8(bytes.into_owned()).map_err(|_| fail("the URL is not valid UTF-8"))
    };
    // `Url` is more lenient about the authority than Go, because it never unescapes it.
    let user = user.unwrap_or_default();
    if percent_encode(&user, b"!'()*:%@") != user {
        return Err(fail("net/url: invalid userinfo"));
    }
    let user: Result<Vec<_>, _> =
        user.splitn(2, ':').map(|part| unescape(part).map(|it| percent_encode(&it, b""))).collect();
    if let Some(code) =
        host.split('%').skip(1).filter_map(|it| it.get(..2)).find(|it| *it < "80" && *it != "25")
    {
        return Err(fail(&format!("invalid URL escape \"%{code}\"")));
    }
    let host = unescape(&host)?;
    let hostname = match (host.strip_prefix('['), host.split_once(':')) {
        (Some(rest), _) => rest.rsplit_once(']').map_or(rest, |(address, _)| address),
        (None, Some((_, port))) if port.contains(':') => {
            return Err(fail(&format!("invalid port \":{port}\" after host")));
        }
        (None, Some((name, _))) => name,
        (None, None) => &host,
    };
    Ok([
        ("scheme", scheme),
        ("hostname", hostname.to_owned()),
        ("host", host),
        ("path", unescape(&path)?),
        ("query", query.unwrap_or_default()),
        ("opaque", opaque.unwrap_or_default()),
        ("fragment", unescape(&fragment.unwrap_or_default())?),
        ("userinfo", user?.join(":")),
    ])
}

/// Escapes all bytes except `unescaped` and those that Go keeps in every part of a URL.
fn percent_encode(text: &str, unescaped: &[u8]) -> String {
    percent::encode_except(text.as_bytes(), |byte| {
        byte.is_ascii_alphanumeric() || b"-_.~$&+,;=".contains(&byte) || unescaped.contains(&byte)
    })
}
