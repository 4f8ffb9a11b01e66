//! hot path
//!
//! Connections as their streams and the socket's task share them: who has something to say is put on a list, and
//! all of them speak in one turn.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::Waker;

use quinn_proto::{Connection, ConnectionHandle};

/// The connections of a socket that want a turn.
#[derive(Default)]
pub(super) struct ReadyList {
    waiting: RefCell<Vec<ConnectionHandle>>,
    /// The task of the socket.
    task: RefCell<Option<Waker>>,
}

impl ReadyList {
    /// Has `task` woken when a connection wants a turn.
    pub(super) fn remember(&self, task: &Waker) {
        match &mut *self.task.borrow_mut() {
            Some(known) => known.clone_from(task),
            none => *none = Some(task.clone()),
        }
    }

    pub(super) fn add(&self, connection: ConnectionHandle) {
        let mut waiting = self.waiting.borrow_mut();
        waiting.push(connection);
        if let Some(task) = self.task.borrow().as_ref().filter(|_| waiting.len() == 1) {
            task.wake_by_ref();
        }
    }

    /// Takes the list, and leaves the room of another one.
    pub(super) fn exchange(&self, empty: Vec<ConnectionHandle>) -> Vec<ConnectionHandle> {
        debug_assert!(empty.is_empty(), "nobody is to be forgotten");
        self.waiting.replace(empty)
    }
}

/// One connection.
pub(crate) struct Link {
    handle: ConnectionHandle,
    quic: RefCell<Connection>,
    ready_list: Rc<ReadyList>,
    is_listed: Cell<bool>,
}

impl Link {
    pub(super) fn new(
        handle: ConnectionHandle,
        quic: Connection,
        ready_list: &Rc<ReadyList>,
    ) -> Self {
        let ready_list = Rc::clone(ready_list);
        Self { handle, quic: RefCell::new(quic), ready_list, is_listed: Cell::new(false) }
    }

    /// Gives access to the protocol's state.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut Connection) -> T) -> T {
        act(&mut self.quic.borrow_mut())
    }

    /// Wants a turn: there is something to say, or something has changed.
    pub(crate) fn wake(&self) {
        if !self.is_listed.replace(true) {
            self.ready_list.add(self.handle);
        }
    }

    /// Takes note that the turn has come.
    pub(super) fn begin_turn(&self) {
        self.is_listed.set(false);
    }
}
