//! Tests of the mailboxes, with tasks in place of data nodes.

use futures_util::FutureExt;
use tokio::task::JoinHandle;

use super::NodeQueryError::{Duplicate, Invalid, Unreachable};
use super::*;

fn query() -> NodeQuery {
    NodeQuery { text: "query".into(), node: None, reply_bytes_max: 8 }
}

fn follow(mailboxes: &Mailboxes, name: &str, id: u64, reply: &str) -> JoinHandle<()> {
    let mailbox = mailboxes.open(name.to_owned(), id).expect("a mailbox");
    let reply = Ok(reply.to_owned());
    tasks::spawn(async move {
        let mut count = 0;
        loop {
            count = mailbox.poll(vec![reply.clone(); count]).await.len();
        }
    })
}

#[tokio::test]
async fn concurrent_queries_to_1000_nodes_each_get_the_reply_of_the_queried_node() {
    let (mailboxes, query) = (Mailboxes::default(), query());
    let names: Vec<_> = (0..1000).map(|it| it.to_string()).collect();
    names.iter().for_each(|name| drop(follow(&mailboxes, name, 1, name)));
    let replies = join_all(names.iter().map(|name| mailboxes.query(name, &query))).await;
    assert_eq!(replies, Vec::from_iter(names.into_iter().map(|name| Some(Ok(name)))));
    assert_eq!(mailboxes.query("other", &query).await, None);
}

#[tokio::test]
async fn oversized_reply_and_duplicate_node_name_are_rejected() {
    let (mailboxes, query) = (Mailboxes::default(), query());
    follow(&mailboxes, "large", 1, "123456789");
    assert_eq!(mailboxes.query("large", &query).await, Some(Err(Invalid)));
    follow(&mailboxes, "a", 1, "first");
    let second = follow(&mailboxes, "a", 2, "second");
    assert_eq!(mailboxes.query("a", &query).await, Some(Err(Duplicate)));
    second.abort();
    assert!(second.await.is_err());
    assert_eq!(mailboxes.query("a", &query).await, Some(Ok("first".to_owned())));
}

#[tokio::test]
async fn queries_to_an_unresponsive_node_fail_immediately_after_the_first_timeout() {
    let (mailboxes, query) = (Mailboxes::default(), query());
    mailboxes.open("a".to_owned(), 1);
    assert_eq!(mailboxes.query("a", &query).await, Some(Err(Unreachable)));
    assert_eq!(mailboxes.query("a", &query).now_or_never(), Some(Some(Err(Unreachable))));
    follow(&mailboxes, "a", 1, "thawed");
    tokio::task::yield_now().await;
    assert_eq!(mailboxes.query("a", &query).await, Some(Ok("thawed".to_owned())));
}
