//! As much of ZooKeeper's protocol as reading and watching the tree of the sites needs.

use std::collections::{BTreeSet, HashMap};
use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex};
use std::thread;

use bytes::{Buf, BufMut};

use super::sites::Sites;
use super::versioned_server::Versions;

#[derive(Default)]
struct Node {
    value: String,
    children: BTreeSet<String>,
}

/// Serves one session.
pub(super) fn serve(stream: TcpStream, sites: Sites, versions: &Versions) -> io::Result<()> {
    let mut tree = build_tree(sites);
    let mut reader = BufReader::new(stream.try_clone()?);
    let writer = Arc::new(Mutex::new(stream));
    read_frame(&mut reader)?;
    write_frame(&writer, &[PROTOCOL_VERSION, SESSION_TIMEOUT_MS].map(i32::to_be_bytes).concat())?;
    spawn_notifier(Arc::clone(&writer), versions.clone());
    loop {
        let request = read_frame(&mut reader)?;
        let mut request = &request[..];
        let mut reply = reply_header(request.get_i32());
        let operation = request.get_i32();
        if operation == GET_DATA || operation == GET_CHILDREN {
            let length = request.get_u32() as usize;
            let path = String::from_utf8_lossy(&request[..length]);
            let [(changed_key, rule), ..] = sites.site(0, versions.current()).pairs();
            tree.entry(changed_key).or_default().value = rule;
            let node = tree.entry(path.trim_start_matches('/').to_owned()).or_default();
            if operation == GET_DATA {
                put_bytes(&mut reply, node.value.as_bytes());
            } else {
                reply.put_u32(node.children.len() as u32);
                node.children.iter().for_each(|name| put_bytes(&mut reply, name.as_bytes()));
            }
        }
        write_frame(&writer, &reply)?;
    }
}

fn spawn_notifier(writer: Arc<Mutex<TcpStream>>, versions: Versions) {
    thread::spawn(move || {
        loop {
            versions.wait_for_next();
            if write_frame(&writer, &reply_header(NOTIFICATION_ID)).is_err() {
                return;
            }
        }
    });
}

fn build_tree(sites: Sites) -> HashMap<String, Node> {
    let mut tree = HashMap::<String, Node>::new();
    for (key, value) in sites.all(0).flat_map(|site| site.pairs()) {
        let mut path = key.as_str();
        while let Some((parent, name)) = path.rsplit_once('/') {
            tree.entry(parent.to_owned()).or_default().children.insert(name.to_owned());
            path = parent;
        }
        tree.entry(key).or_default().value = value;
    }
    tree
}

/// Returns the ID of a request, followed by a transaction ID and an error code of zero.
fn reply_header(request_id: i32) -> Vec<u8> {
    let mut header = Vec::new();
    header.put_i32(request_id);
    header.put_i64(0);
    header.put_i32(0);
    header
}

fn read_frame(reader: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    reader.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    reader.read_exact(&mut frame)?;
    Ok(frame)
}

fn write_frame(writer: &Mutex<TcpStream>, content: &[u8]) -> io::Result<()> {
    let mut frame = Vec::new();
    put_bytes(&mut frame, content);
    writer.lock().expect("no panic").write_all(&frame)
}

fn put_bytes(buffer: &mut Vec<u8>, bytes: &[u8]) {
    buffer.put_u32(bytes.len() as u32);
    buffer.put_slice(bytes);
}

const PROTOCOL_VERSION: i32 = 0;
const SESSION_TIMEOUT_MS: i32 = 30_000;
const NOTIFICATION_ID: i32 = -1;
const GET_DATA: i32 = 4;
const GET_CHILDREN: i32 = 8;
