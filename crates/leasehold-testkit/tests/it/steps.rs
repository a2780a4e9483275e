//! A wait goes on while its work does.

use leasehold_testkit::steps::{PATIENCE, count_down, until_answer};
use tokio::time::Instant;

/// Grows by one in half of the patience.
fn steps_since(began: Instant) -> usize {
    began.elapsed().div_duration_f64(PATIENCE / 2) as usize
}

#[tokio::test(start_paused = true)]
async fn slow_work_may_take_longer_than_the_patience() {
    let began = Instant::now();
    count_down("all is done", async || 5 - steps_since(began)).await;
    until_answer("the count", "10", async || steps_since(began).to_string()).await;
    assert_eq!(steps_since(began), 10);
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "never: all is done; at least 1 were left")]
async fn work_that_goes_in_circles_is_no_progress() {
    let began = Instant::now();
    count_down("all is done", async || 1 + steps_since(began) % 2).await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "the last answer: None")]
async fn a_question_that_hangs_fails() {
    until_answer("the count", "0", std::future::pending).await;
}
