//! Serves the application over HTTP/1.1, h2c, FastCGI and uWSGI.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use testkit::http1_reader::{Http1BodyFraming, Http1MessageReader};

use crate::application::{Application, Reply, Request};

pub(crate) struct Servers {
    pub(crate) http1: SocketAddr,
    pub(crate) h2c: SocketAddr,
    pub(crate) fastcgi: SocketAddr,
    pub(crate) uwsgi: SocketAddr,
}

impl Servers {
    pub(crate) fn start(application: &Application) -> Self {
        let start = |serve: fn(TcpStream, &Application) -> io::Result<()>| {
            let application = application.clone();
            listen(move |stream| serve(stream, &application))
        };
        Self {
            http1: start(|stream, application| serve_http1(stream, |it| application.respond(it))),
            h2c: start(serve_h2c),
            fastcgi: start(serve_fastcgi),
            uwsgi: start(serve_uwsgi),
        }
    }
}

/// Serves each connection on a thread of its own, until the test ends.
pub(crate) fn listen(
    serve: impl Fn(TcpStream) -> io::Result<()> + Clone + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address");
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = serve.clone();
            // An error only means that the proxy has closed the connection.
            thread::spawn(move || stream.set_nodelay(true).and_then(|()| serve(stream)));
        }
    });
    address
}

/// As with Windows authentication, a login lasts as long as the connection.
pub(crate) fn serve_http1(
    stream: TcpStream,
    respond: impl Fn(&Request) -> Reply,
) -> io::Result<()> {
    let (mut reader, mut user) = (Http1MessageReader::new(stream), String::new());
    while let Some(head) = reader.read_head()? {
        let body = reader.read_body(head.framing(Http1BodyFraming::None)).bytes;
        if let Some(name) =
            head.header("authorization").and_then(|it| it.strip_prefix("Negotiate "))
        {
            user = name.to_owned();
        }
        let mut words = head.start_line.split(' ').map(str::to_owned);
        let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let body = String::from_utf8_lossy(&body).into_owned();
        let request = Request { method, target, headers: head.headers, user: user.clone(), body };
        let mut reply = respond(&request);
        let is_chunked = !reply.has_length && !reply.body.is_empty();
        reply.headers.extend(is_chunked.then(|| ("transfer-encoding", "chunked".to_owned())));
        let frame = |part: &str| match is_chunked {
            true => format!("{:x}\r\n{part}\r\n", part.len()).into_bytes(),
            false => part.into(),
        };
        let (head, end) =
            (format_head("HTTP/1.1", &reply), if is_chunked { frame("") } else { vec![] });
        send(&mut reader.stream, reply, (head.into(), end), frame)?;
    }
    Ok(())
}

fn serve_fastcgi(mut stream: TcpStream, application: &Application) -> io::Result<()> {
    const END_REQUEST: u8 = 3;
    const PARAMS: u8 = 4;
    const STDIN: u8 = 5;
    const STDOUT: u8 = 6;
    let mut params = Vec::new();
    let id = loop {
        let head = read_bytes(&mut stream, 8)?;
        let content = read_bytes(&mut stream, u16::from_be_bytes([head[4], head[5]]).into())?;
        read_bytes(&mut stream, head[6].into())?;
        match head[1] {
            PARAMS => params.extend(content),
            STDIN if content.is_empty() => break [head[2], head[3]],
            _ => {}
        }
    };
    let (mut rest, mut variables) = (&params[..], Vec::new());
    while !rest.is_empty() {
        let mut length = || {
            let bytes =
                if rest[0] < 128 { read_bytes(&mut rest, 1) } else { read_bytes(&mut rest, 4) };
            bytes.map(|it| {
                it.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)) & 0x7fff_ffff
            })
        };
        let (name_length, value_length) = (length()?, length()?);
        variables.push((read_text(&mut rest, name_length)?, read_text(&mut rest, value_length)?));
    }
    let record = |kind: u8, content: &[u8]| {
        let length = (content.len() as u16).to_be_bytes();
        [&[1, kind][..], &id, &length, &[0, 0], content].concat()
    };
    let reply = application.respond(&from_variables(variables));
    let head = record(STDOUT, format_head("Status:", &reply).as_bytes());
    let end = [record(STDOUT, b""), record(END_REQUEST, &[0; 8])].concat();
    send(&mut stream, reply, (head, end), |part| record(STDOUT, part.as_bytes()))
}

fn serve_uwsgi(mut stream: TcpStream, application: &Application) -> io::Result<()> {
    let head = read_bytes(&mut stream, 4)?;
    let block = read_bytes(&mut stream, u16::from_le_bytes([head[1], head[2]]).into())?;
    let (mut rest, mut variables) = (&block[..], Vec::new());
    while !rest.is_empty() {
        let mut text = || {
            let length = read_bytes(&mut rest, 2)?;
            read_text(&mut rest, u16::from_le_bytes([length[0], length[1]]).into())
        };
        variables.push((text()?, text()?));
    }
    let mut reply = application.respond(&from_variables(variables));
    // Otherwise nothing could tell a cut body from a whole one.
    reply.has_length |= !reply.body.is_empty();
    let head = format_head("HTTP/1.1", &reply);
    send(&mut stream, reply, (head.into(), Vec::new()), |part| part.into())
}

fn serve_h2c(stream: TcpStream, application: &Application) -> io::Result<()> {
    stream.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let stream = tokio::net::TcpStream::from_std(stream)?;
        let mut connection = h2::server::handshake(stream).await.map_err(io::Error::other)?;
        while let Some(Ok((request, respond))) = connection.accept().await {
            let text = |value: &http::HeaderValue| value.to_str().unwrap_or_default().to_owned();
            let reply = application.respond(&Request {
                method: request.method().to_string(),
                target: request.uri().path_and_query().map(ToString::to_string).unwrap_or_default(),
                headers: request
                    .headers()
                    .iter()
                    .map(|it| (it.0.to_string(), text(it.1)))
                    .collect(),
                ..Request::default()
            });
            tokio::spawn(send_h2c(reply, respond));
        }
        Ok(())
    })
}

async fn send_h2c(
    reply: Reply,
    mut respond: h2::server::SendResponse<bytes::Bytes>,
) -> Result<(), h2::Error> {
    let mut head = http::Response::builder().status(reply.status);
    for (name, value) in all_headers(&reply) {
        head = head.header(name, value);
    }
    let mut stream =
        respond.send_response(head.body(()).expect("a valid head"), reply.body.is_empty())?;
    let mut body = bytes::Bytes::from(reply.body);
    if let Some(interruption) = reply.interruption.filter(|_| !body.is_empty()) {
        stream.send_data(body.split_to(body.len() / 2), false)?;
        if !tokio::task::spawn_blocking(|| interruption.pause()).await.unwrap_or(false) {
            stream.send_reset(h2::Reason::INTERNAL_ERROR);
            return Ok(());
        }
    }
    if body.is_empty() { Ok(()) } else { stream.send_data(body, true) }
}

/// Sends a reply between `head` and `end`. Fails if it cuts the body.
fn send(
    stream: &mut TcpStream,
    reply: Reply,
    (mut pending, end): (Vec<u8>, Vec<u8>),
    frame: impl Fn(&str) -> Vec<u8>,
) -> io::Result<()> {
    if !reply.body.is_empty() {
        let (first, second) = reply.body.split_at(reply.body.len() / 2);
        pending.extend(frame(first));
        if let Some(interruption) = reply.interruption {
            stream.write_all(&std::mem::take(&mut pending))?;
            if !interruption.pause() {
                return Err(io::Error::other("the body is cut on purpose"));
            }
        }
        pending.extend(frame(second));
    }
    pending.extend(end);
    stream.write_all(&pending)
}

fn format_head(start: &str, reply: &Reply) -> String {
    let lines = all_headers(reply).map(|(name, value)| format!("{name}: {value}\r\n"));
    format!("{start} {} Status\r\n{}\r\n", reply.status, lines.collect::<String>())
}

fn all_headers(reply: &Reply) -> impl Iterator<Item = (&'static str, String)> {
    let length = reply.has_length.then(|| ("content-length", reply.body.len().to_string()));
    reply.headers.iter().cloned().chain(length)
}

fn from_variables(variables: Vec<(String, String)>) -> Request {
    let mut request = Request::default();
    for (name, value) in variables {
        match &*name {
            "REQUEST_METHOD" => request.method = value,
            "REQUEST_URI" => request.target = value,
            "REMOTE_USER" => request.user = value,
            _ => {
                request.headers.extend(name.strip_prefix("HTTP_").map(|it| (it.to_owned(), value)))
            }
        }
    }
    request
}

pub(crate) fn read_bytes(source: &mut impl Read, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    source.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn read_text(source: &mut impl Read, length: usize) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&read_bytes(source, length)?).into_owned())
}
