//! Runs one script on one connection and classifies the reply.

use exchange::RedisScript;
use redis::aio::MultiplexedConnection;
use redis::{ErrorKind, RedisError, RedisResult, ServerErrorKind, Value};

/// A script with its key and arguments.
#[derive(Clone, Copy)]
pub(super) struct ScriptCommand<'a> {
    pub(super) script: &'a RedisScript,
    pub(super) key: &'a [u8],
    pub(super) arguments: &'a [String],
}

/// The result of a command.
pub(super) enum ScriptReply {
    Values(Vec<String>),
    /// MOVED: the node at this address owns the key.
    Moved(String),
    /// ASK: the node at this address serves the key for this command only.
    Ask(String),
    /// The connection is lost. The script may have run.
    Lost(String),
    /// The node temporarily cannot run the script.
    Busy(String),
    TimedOut,
    Refused(String),
}

impl ScriptCommand<'_> {
    /// Runs the script. `is_asking` sends `ASKING` first, after an ASK redirect.
    pub(super) async fn execute(
        self,
        mut connection: MultiplexedConnection,
        is_asking: bool,
    ) -> ScriptReply {
        let result = match self.send(&mut connection, "EVALSHA", &self.script.sha1, is_asking).await
        {
            Err(error) if error.kind() == ErrorKind::Server(ServerErrorKind::NoScript) => {
                self.send(&mut connection, "EVAL", self.script.source, is_asking).await
            }
            result => result,
        };
        match result {
            Ok(value) => parse_reply(value),
            Err(error) => classify_error(&error),
        }
    }

    async fn send(
        self,
        connection: &mut MultiplexedConnection,
        name: &str,
        script: &str,
        is_asking: bool,
    ) -> RedisResult<Value> {
        let mut command = redis::cmd(name);
        command.arg(script).arg(1).arg(self.key).arg(self.arguments);
        if !is_asking {
            return connection.send_packed_command(&command).await?.extract_error();
        }
        let mut pipeline = redis::pipe();
        pipeline.cmd("ASKING").ignore().add_command(command);
        let mut values = connection.send_packed_commands(&pipeline, 1, 1).await?;
        let Some(value) = values.pop() else { return Ok(Value::Nil) };
        value.extract_error()
    }
}

fn parse_reply(value: Value) -> ScriptReply {
    let Value::Array(items) = value else {
        return ScriptReply::Refused("the script did not return a list".to_owned());
    };
    let texts: Option<Vec<String>> = items
        .into_iter()
        .map(|item| match item {
            Value::BulkString(bytes) => String::from_utf8(bytes).ok(),
            Value::SimpleString(text) => Some(text),
            Value::Int(number) => Some(number.to_string()),
            _ => None,
        })
        .collect();
    match texts {
        Some(texts) => ScriptReply::Values(texts),
        None => ScriptReply::Refused("the script did not return a list of strings".to_owned()),
    }
}

fn classify_error(error: &RedisError) -> ScriptReply {
    if error.is_timeout() {
        return ScriptReply::TimedOut;
    }
    let text = error.to_string();
    let has = |words: &[&str]| words.iter().any(|word| text.contains(word));
    if error.is_io_error() || error.is_unrecoverable_error() || has(&RECONNECT_ERRORS) {
        return ScriptReply::Lost(text);
    }
    if has(&BUSY_ERRORS) {
        return ScriptReply::Busy(text);
    }
    match (error.kind(), error.redirect_node()) {
        (ErrorKind::Server(ServerErrorKind::Moved), Some((to, _))) => {
            ScriptReply::Moved(to.to_owned())
        }
        (ErrorKind::Server(ServerErrorKind::Ask), Some((to, _))) => ScriptReply::Ask(to.to_owned()),
        _ => ScriptReply::Refused(text),
    }
}

/// Errors that nodes return after a failover, while they start, or before they close the
/// connection. Scripts embed the code in their own error, and the `redis` crate spells the codes
/// that it knows differently.
const RECONNECT_ERRORS: [&str; 9] = [
    "READONLY",
    "ReadOnly",
    "LOADING",
    "BusyLoading",
    "MASTERDOWN",
    "MasterDown",
    "CLUSTERDOWN",
    "ClusterDown",
    "max number of clients reached",
];
/// Errors that can be retried on the same node shortly afterward.
const BUSY_ERRORS: [&str; 5] = ["TRYAGAIN", "TryAgain", "NOREPLICAS", "BUSY", "Busy"];

#[cfg(test)]
mod tests {
    use super::*;

    /// Expects what comes of a node's answer.
    fn check(answer: &str, expected: &str) {
        let value = redis::parse_redis_value(format!("-{answer}\r\n").as_bytes());
        let error = value.and_then(Value::extract_error).expect_err("an error");
        let found = match classify_error(&error) {
            ScriptReply::Values(_) => "values",
            ScriptReply::Moved(_) => "moved",
            ScriptReply::Ask(_) => "ask",
            ScriptReply::Lost(_) => "lost",
            ScriptReply::Busy(_) => "busy",
            ScriptReply::TimedOut => "timed out",
            ScriptReply::Refused(_) => "refused",
        };
        assert_eq!(found, expected, "{answer}");
    }

    #[test]
    fn redis_error_replies_are_classified_for_retry() {
        check("LOADING Redis is loading the dataset in memory", "lost");
        check("READONLY You can't write against a read only replica.", "lost");
        check("MASTERDOWN Link with MASTER is down", "lost");
        check("CLUSTERDOWN The cluster is down", "lost");
        check("CLUSTERDOWN Hash slot not served", "lost");
        check("ERR max number of clients reached", "lost");
        check("TRYAGAIN Multiple keys request during rehashing of slot", "busy");
        check("BUSY Redis is busy running a script. You can only call SCRIPT KILL.", "busy");
        check("NOREPLICAS Not enough good replicas to write.", "busy");
        check("MOVED 3999 127.0.0.1:6381", "moved");
        check("ASK 3999 127.0.0.1:6381", "ask");
        check("NOPERM this user has no permissions", "refused");
        check("OOM command not allowed when used memory > 'maxmemory'.", "refused");
    }
}
