//! hot path
//!
//! QUIC connections shared between their streams and the endpoint task. A connection with pending
//! output joins the ready list, and ready connections transmit in turn.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Waker;

use quinn_proto::{Connection, ConnectionHandle};

/// The connections of a socket that need a turn.
#[derive(Default)]
pub(super) struct ReadyList {
    connections: RefCell<VecDeque<ConnectionHandle>>,
    /// The waker of the endpoint task.
    task_waker: RefCell<Option<Waker>>,
}

impl ReadyList {
    /// Registers `waker` to be woken when a connection becomes ready.
    pub(super) fn register_waker(&self, waker: &Waker) {
        match &mut *self.task_waker.borrow_mut() {
            Some(current) => current.clone_from(waker),
            none => *none = Some(waker.clone()),
        }
    }

    pub(super) fn add(&self, connection: ConnectionHandle) {
        let mut connections = self.connections.borrow_mut();
        connections.push_back(connection);
        if let Some(task) = self.task_waker.borrow().as_ref().filter(|_| connections.len() == 1) {
            task.wake_by_ref();
        }
    }

    pub(super) fn len(&self) -> usize {
        self.connections.borrow().len()
    }

    pub(super) fn pop(&self) -> Option<ConnectionHandle> {
        self.connections.borrow_mut().pop_front()
    }
}

/// A shared handle to one QUIC connection.
pub(crate) struct QuicConnection {
    handle: ConnectionHandle,
    quic: RefCell<Connection>,
    ready_list: Rc<ReadyList>,
    is_queued: Cell<bool>,
}

impl QuicConnection {
    pub(super) fn new(
        handle: ConnectionHandle,
        quic: Connection,
        ready_list: &Rc<ReadyList>,
    ) -> Self {
        let ready_list = Rc::clone(ready_list);
        Self { handle, quic: RefCell::new(quic), ready_list, is_queued: Cell::new(false) }
    }

    /// Calls `action` with the protocol state.
    pub(crate) fn with_quic<T>(&self, action: impl FnOnce(&mut Connection) -> T) -> T {
        action(&mut self.quic.borrow_mut())
    }

    /// Adds the connection to the ready list.
    pub(crate) fn wake(&self) {
        if !self.is_queued.replace(true) {
            self.ready_list.add(self.handle);
        }
    }

    /// Records that the connection's turn has started.
    pub(super) fn begin_turn(&self) {
        self.is_queued.set(false);
    }
}
