//! Static file responses, with regular reads and with sendfile.

use std::io::{Read, Write};
use std::os::unix::fs::FileExt;

use config::dynamic::{FileServer, Service};
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use crate::support::raw_http2_client::Frames;
use crate::support::tls::connect;
use crate::support::{Rig, Setup, get};

/// A data plane that serves a folder, which goes with it.
struct Site {
    rig: Rig,
    root: TempDir,
}

impl Site {
    fn new(name: &str, is_tls: bool) -> Self {
        let root = TempDir::new(name);
        for length in LENGTHS {
            root.write(length.to_string(), numbers(length));
        }
        let files =
            FileServer { root: root.to_string_lossy().into_owned(), ..FileServer::default() };
        let app = Service { files: Some(files), ..Service::default() };
        let rig = Setup { is_tls, ..Setup::with_services(vec![("app", app)]) }.start();
        Self { rig, root }
    }
}

/// In memory, read from the disk, sent by the kernel in one piece and in several.
const LENGTHS: [usize; 6] = [0, 1000, 128 << 10, (128 << 10) + 1, 1 << 20, 3_000_000];

/// Bytes of which no two neighbouring pages are alike.
fn numbers(length: usize) -> Vec<u8> {
    (0..length.div_ceil(8) as u64).flat_map(u64::to_be_bytes).take(length).collect()
}

#[test]
fn files_of_all_lengths_arrive_whole() {
    let site = Site::new("whole", false);
    let mut client = site.rig.client();
    for length in LENGTHS.into_iter().chain(LENGTHS) {
        client.send(get(&format!("/{length}")));
        let answer = client.answer();
        assert_eq!(answer.status, 200);
        assert!(answer.body == numbers(length), "{length} bytes are others now");
    }
    client.send("HEAD /3000000 HTTP/1.1\r\nHost: a\r\n\r\n");
    assert_eq!(client.answer_to("HEAD").header("Content-Length"), Some("3000000"));
    client.send("GET /3000000 HTTP/1.1\r\nHost: a\r\nRange: bytes=1000000-2000000\r\n\r\n");
    let answer = client.answer();
    assert_eq!(answer.header("Content-Range"), Some("bytes 1000000-2000000/3000000"));
    assert!(answer.body == numbers(3_000_000)[1_000_000..=2_000_000]);
    client.send(get("/none"));
    assert_eq!(client.answer().status, 404);
}

#[test]
fn popular_file_that_is_overwritten_does_not_change_queued_responses() {
    const LENGTH: usize = 128 << 10;
    let site = Site::new("popular", false);
    let (request, old, new) = (get(&format!("/{LENGTH}")), numbers(LENGTH), vec![7; LENGTH]);
    let (mut reader, mut laggard) = (site.rig.client(), site.rig.client());
    for _ in 0..40 {
        reader.send(&request);
        assert!(reader.answer().body == old);
    }
    // These responses exceed the socket's buffers.
    laggard.send(request.repeat(40));
    assert!(laggard.answer().body == old);
    let path = site.root.path().join(LENGTH.to_string());
    let file = std::fs::File::options().write(true).open(path).expect("the file");
    file.write_all_at(&new, 0).expect("room on the disk");
    eventually("the new version", || {
        reader.send(&request);
        reader.answer().body == new
    });
    let mut is_new = false;
    for _ in 1..40 {
        let body = laggard.answer().body;
        is_new |= body != old;
        assert!(body == *if is_new { &new } else { &old });
    }
}

#[test]
fn files_arrive_whole_over_tls() {
    let site = Site::new("tls", true);
    let mut client = connect(site.rig.address, &["http/1.1"]);
    let request = "GET /1048576 HTTP/1.1\r\nHost: example.org\r\nConnection: close\r\n\r\n";
    client.write_all(request.as_bytes()).expect("a server that reads");
    let mut answer = Vec::new();
    client.read_to_end(&mut answer).expect("a whole answer");
    let head = answer.windows(4).position(|window| window == b"\r\n\r\n").expect("a head");
    assert!(answer[head + 4..] == numbers(1 << 20));
}

#[test]
fn files_arrive_whole_over_http2() {
    let site = Site::new("http2", false);
    let mut client = Frames::connect(site.rig.address);
    let answer = client.get(1, "/1000");
    assert_eq!((answer.status(), answer.body), (200, numbers(1000)));
}
