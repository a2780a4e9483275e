#![allow(clippy::unwrap_used, reason = "a test that cannot be set up has failed")]

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn send_all(state: &mut State, now: Instant, class: Class) -> Vec<Sent> {
    std::iter::from_fn(|| state.try_send(now, class, 0)).collect()
}

#[test]
fn unsent_requests_count_against_limit() {
    let (mut state, mut now, mut unsent) = (State::new(0), Instant::now(), 0);
    for _ in 0..5 {
        while state.try_admit(now, unsent, || true) {
            unsent += 1;
        }
        now += RESERVATION_TIMEOUT;
    }
    assert_eq!(unsent, MAX_LIMIT);
    assert!(state.try_admit(now, 0, || true));
}

#[test]
fn holds_leave_room_for_elections() {
    let (mut state, now) = (State::new(0), Instant::now());
    assert_eq!(send_all(&mut state, now, Class::Acquire).len(), MAX_LIMIT);
    assert_eq!(send_all(&mut state, now, Class::Ongoing).len(), MAX_IN_FLIGHT - MAX_LIMIT);
}

#[test]
fn a_waiter_that_has_left_takes_no_room() {
    let (mut state, now) = (State::new(0), Instant::now());
    let sent = send_all(&mut state, now, Class::Acquire);
    let (room_tx, mut room_rx) = oneshot::channel();
    state.wait_for_room(now, Class::Acquire, oneshot::channel().0);
    state.wait_for_room(now, Class::Acquire, room_tx);
    assert!(room_rx.try_recv().is_err());
    state.on_end(now, sent[0], None);
    assert!(room_rx.try_recv().is_ok());
}

#[test]
fn a_store_that_never_answers_gets_few_retries() {
    let (mut state, begun) = (State::new(0), Instant::now());
    let mut in_flight = VecDeque::new();
    let mut late_requests = 0;
    for now in (0..6_000).map(|step| begun + SECOND * step / 100) {
        while let Some(sent) = in_flight.pop_front_if(|sent: &mut Sent| now - sent.at >= 2 * SECOND) {
            state.on_end(now, sent, Some(false));
        }
        let sent = send_all(&mut state, now, Class::Retry);
        if now - begun >= 30 * SECOND {
            late_requests += sent.len();
        }
        in_flight.extend(sent);
    }
    assert!((10..=20).contains(&late_requests), "{late_requests} requests in 30 s");
}

#[test]
fn endless_reads_do_not_starve_a_hold() {
    let (mut state, now) = (State::new(0), Instant::now());
    let sent = send_all(&mut state, now, Class::Ongoing);
    let (room_tx, mut room_rx) = oneshot::channel();
    state.wait_for_room(now, Class::Acquire, room_tx);
    for read in &sent[..ACQUIRE_EVERY as usize] {
        state.on_end(now, *read, None);
        send_all(&mut state, now, Class::Ongoing);
    }
    assert!(room_rx.try_recv().is_ok(), "I19");
}
