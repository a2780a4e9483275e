//! Attempts that run beside each other: a later one never cancels an earlier one.

use futures_util::{
    StreamExt,
    future::{Either, select},
    stream::FuturesUnordered,
};
use std::{pin::pin, time::Duration};
use tokio::time::{sleep, timeout};

/// Starts an attempt, and more after doubling pauses. Ends with any success, or with the failure of the first attempt. At the
/// limit, it returns the failure of a later one, if there is any.
pub(super) async fn run_hedged<T, E, F: Future<Output = Result<T, E>>>(
    mut pause: Duration,
    limit: Duration,
    mut attempt: impl FnMut() -> F,
) -> Option<Result<T, E>> {
    let mut first = pin!(attempt());
    if let Ok(answer) = timeout(pause.min(limit), &mut first).await {
        return Some(answer);
    }
    let (mut later, mut failure) = (FuturesUnordered::new(), None);
    let mut left = limit.saturating_sub(pause);
    while !left.is_zero() {
        later.push(attempt());
        pause = (pause * 2).min(left);
        left -= pause;
        let mut next = pin!(sleep(pause));
        loop {
            tokio::select! {
                biased;
                answer = &mut first => return Some(answer),
                Some(answer) = later.next() => match answer {
                    Ok(answer) => return Some(Ok(answer)),
                    Err(error) => failure = Some(error),
                },
                () = &mut next => break,
            }
        }
    }
    failure.map(Err)
}

/// Runs two attempts at once. Returns the first success, or else the failure of `main`.
///
/// # Errors
/// If both fail.
pub async fn either_ok<T, E, Ignored>(
    main: impl Future<Output = Result<T, E>>,
    fallback: impl Future<Output = Result<T, Ignored>>,
) -> Result<T, E> {
    match select(Box::pin(main), Box::pin(fallback)).await {
        Either::Left((Ok(answer), _)) | Either::Right((Ok(answer), _)) => Ok(answer),
        Either::Left((Err(error), fallback)) => fallback.await.map_err(|_| error),
        Either::Right((Err(_), main)) => main.await,
    }
}

/// Tries servers in order: the next one starts when one has failed, or has had its head start. Returns the first success, or else
/// the first failure that `is_refusal`, because a server that runs knows the cause, or else the last; `None` if there are no servers.
pub async fn first_ok<T, E>(
    head_start: Duration,
    attempts: Vec<impl Future<Output = Result<T, E>>>,
    is_refusal: fn(&E) -> bool,
) -> Option<Result<T, E>> {
    let (mut attempts, mut trying, mut failure) = (attempts.into_iter(), FuturesUnordered::new(), None);
    loop {
        trying.extend(attempts.next());
        let patience = if attempts.len() == 0 { Duration::MAX } else { head_start };
        match timeout(patience, trying.next()).await {
            Ok(Some(Ok(answer))) => return Some(Ok(answer)),
            Ok(Some(Err(error))) => failure = failure.filter(is_refusal).or(Some(error)),
            Ok(None) => return failure.map(Err),
            Err(_) => {}
        }
    }
}
