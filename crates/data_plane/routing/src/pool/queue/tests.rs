use std::task::{Context, Poll, Waker};
use std::time::Instant;

use balance::{AdminState, CoarseInstant};
use header_list::HeaderList;
use http::header::COOKIE;

use super::*;
use crate::compile::CompileOutput;
use crate::testing;
use crate::{PickContext, Service};

/// A service with a sticky cookie, whose servers `a` and `b` take so many requests at a time.
fn compiled(max: u32, previous: Option<&CompileOutput>) -> CompileOutput {
    let text = format!(
        "http: {{routers: {{r@x: {{rule: PathPrefix(`/`), service: s, entryPoints: [web]}}}}, services: {{s@x: {{loadBalancer: {{\
         sticky: {{cookie: {{name: c}}}}, servers: [\
         {{url: 'http://a', maxConnections: {max}}}, {{url: 'http://b', maxConnections: {max}}}]}}}}}}}}"
    );
    testing::compile_config(&testing::parse_config(&text), previous)
}

fn service(compiled: &CompileOutput) -> Arc<Service> {
    let built = compiled.runtime_status.services["s@x"].compiled.as_ref();
    Arc::clone(&built.expect("a service without errors").0)
}

/// A request that has a server, or waits for one.
struct Asking<'a>(exchange::LocalFuture<'a, Option<(String, InFlightGuard)>>);

impl Asking<'_> {
    /// The host of the server that it has got.
    fn server(&mut self) -> Option<(String, InFlightGuard)> {
        match self.0.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(entered) => Some(entered.expect("a healthy server")),
            Poll::Pending => None,
        }
    }

    fn is_waiting(&mut self) -> bool {
        self.server().is_none()
    }
}

/// Sends a request of a client of that server; `""`: of a new one.
fn ask<'a>(service: &'a Service, host: &str) -> Asking<'a> {
    let balancer = service.load_balancer().expect("a load balancer");
    let (pool, mut headers) = (&balancer.pool, HeaderList::new());
    if let Some(index) = balancer.servers.iter().position(|server| *server.host == *host) {
        let cookie = pool.assign(index, context(&headers)).set_cookie.expect("a cookie");
        headers.insert(COOKIE, cookie);
    }
    let pick = move || Ok((Arc::clone(pool), pool.pick(context(&headers), &[]).expect("a server")));
    Asking(Box::pin(async move {
        let (_, (index, slot)) = pool.wait_for_slot(&[], pick).await.ok()?;
        Some((pool.endpoint(index).host.to_string(), slot))
    }))
}

fn context(headers: &HeaderList) -> PickContext<'_> {
    let now = CoarseInstant::from_instant(Instant::now());
    PickContext { headers, client_ip: b"10.0.0.1", hash_key: None, now }
}

/// Runs a test whose time only passes where it waits.
fn run(test: impl Future<Output = ()>) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().expect("a runtime").block_on(test);
}

#[test]
fn queued_requests_are_served_fifo() {
    run(async {
        let service = service(&compiled(1, None));
        let (_a, b) = (ask(&service, "a").server().unwrap(), ask(&service, "b").server().unwrap());
        let [mut first, mut second, mut third] = [(); 3].map(|()| ask(&service, ""));
        assert!(first.is_waiting() && second.is_waiting() && third.is_waiting());
        drop(b);
        assert!(ask(&service, "").is_waiting(), "it came later");
        assert!(third.is_waiting() && second.is_waiting());
        let (host, in_flight) = first.server().expect("its turn");
        assert_eq!(host, "b");
        drop(in_flight);
        assert!(third.is_waiting());
        assert!(second.server().is_some());
    });
}

#[test]
fn queued_sticky_request_does_not_block_other_servers() {
    run(async {
        let service = service(&compiled(1, None));
        let a = ask(&service, "a").server().expect("room");
        let mut held = ask(&service, "a");
        assert!(held.is_waiting());
        let (host, b) = ask(&service, "").server().expect("the other server has room");
        assert_eq!(host, "b");
        let mut new = ask(&service, "");
        assert!(new.is_waiting());
        drop(b);
        assert!(held.is_waiting());
        let (host, _b) = new.server().expect("it was told");
        assert_eq!(host, "b");
        let mut new = ask(&service, "");
        assert!(new.is_waiting());
        drop(a);
        assert!(new.is_waiting(), "the server's own clients come first");
        assert_eq!(held.server().expect("its server").0, "a");
    });
}

#[test]
fn queued_requests_use_recovered_servers_and_raised_limits() {
    run(async {
        let before = compiled(1, None);
        let service = service(&before);
        let [_, b] = &*service.load_balancer().expect("a load balancer").servers else { panic!() };
        b.endpoint.overrides.set_admin_state(AdminState::Maint);
        let _a = ask(&service, "a").server().expect("room");
        let mut waiting = ask(&service, "");
        assert!(waiting.is_waiting());
        b.endpoint.overrides.set_admin_state(AdminState::Ready);
        let (host, _b) = waiting.0.await.expect("a server");
        assert_eq!(host, "b");
        let mut waiting = [ask(&service, "a"), ask(&service, "")];
        assert!(waiting.iter_mut().all(Asking::is_waiting));
        compiled(2, Some(&before));
        for waiting in waiting {
            assert!(waiting.0.await.is_some());
        }
    });
}

#[test]
fn sticky_and_new_requests_alternate_for_free_slots() {
    run(async {
        let service = service(&compiled(1, None));
        let a = ask(&service, "a").server().expect("room");
        let _b = ask(&service, "b").server().expect("room");
        let (mut held, mut new) = ([(); 2].map(|()| ask(&service, "a")), ask(&service, ""));
        assert!(held.iter_mut().all(Asking::is_waiting) && new.is_waiting());
        drop(a);
        let (_, a) = held[0].server().expect("its turn");
        assert!(new.is_waiting());
        drop(a);
        assert!(held[1].is_waiting());
        let (_, a) = new.server().expect("its turn");
        drop(a);
        assert!(held[1].server().is_some());
    });
}

#[test]
fn queued_request_alternating_between_two_full_servers_does_not_busy_loop() {
    run(async {
        let service = service(&compiled(1, None));
        let balancer = service.load_balancer().expect("a load balancer");
        let _taken = ["a", "b"].map(|host| ask(&service, host).server().expect("room"));
        let turns = std::cell::Cell::new(0);
        let entering = balancer.pool.wait_for_slot(&[], || {
            turns.set(turns.get() + 1);
            Ok((
                Arc::clone(&balancer.pool),
                Pick {
                    index: turns.get() % 2,
                    is_pinned: true,
                    session: crate::SessionRole::None,
                    set_cookie: None,
                },
            ))
        });
        assert!(timeout(Duration::from_secs(1), entering).await.is_err());
        assert!(turns.get() < 50, "{} looks in a second", turns.get());
    });
}

#[test]
fn sticky_requests_to_draining_server_skip_the_queue() {
    run(async {
        let service = service(&compiled(1, None));
        let [a, _] = &*service.load_balancer().expect("a load balancer").servers else { panic!() };
        let _b = ask(&service, "b").server().expect("room");
        a.endpoint.overrides.set_admin_state(AdminState::Drain);
        let mut new = ask(&service, "");
        assert!(new.is_waiting());
        for _ in 0..3 {
            assert_eq!(ask(&service, "a").server().expect("its server has room").0, "a");
        }
        assert!(new.is_waiting());
    });
}

#[test]
fn periodic_poll_preserves_fifo_order() {
    run(async {
        let service = service(&compiled(1, None));
        let [a, _b] = ["a", "b"].map(|host| ask(&service, host).server().expect("room"));
        let [mut first, mut second] = [(); 2].map(|()| ask(&service, ""));
        assert!(first.is_waiting() && second.is_waiting());
        tokio::time::advance(2 * POLL_INTERVAL).await;
        drop(a);
        assert!(second.is_waiting());
        assert!(first.server().is_some());
    });
}

#[test]
fn newest_request_goes_first_while_most_clients_leave() {
    run(async {
        let service = service(&compiled(1, None));
        let [a, _b] = ["a", "b"].map(|host| ask(&service, host).server().expect("room"));
        let pool = &service.load_balancer().expect("a load balancer").pool;
        let now = CoarseInstant::from_instant(Instant::now());
        (0..9).for_each(|client| {
            pool.abandonment().record_abandoned(&[client], Duration::from_secs(600), now)
        });
        let [mut older, mut newer] = [(); 2].map(|()| ask(&service, ""));
        assert!(older.is_waiting() && newer.is_waiting());
        drop(a);
        assert!(older.is_waiting());
        let (_, a) = newer.server().expect("its turn");
        drop(a);
        assert!(older.server().is_some());
    });
}
