//! Bulk sends, which deliver one message to each of many entities exactly once.
//!
//! A bulk send, or *job*, runs during a *term*, the time for which this replica holds a lease. It reads its
//! source in *pages*, and commits their messages in *batches*, each together with a [`Checkpoint`] of its
//! position. A later term therefore resumes right after the last committed message. Before each batch, the
//! send waits for the receivers to catch up, so that it does not starve their other messages.

use super::{
    checkpoint::{SEPARATOR, while_held},
    storage::FinishedSend,
};
use crate::{
    Checkpoint, Entity, Storage, StorageError, TARGET,
    database::{
        AssignedGroup, CHECKPOINT, Fault,
        bulk::has_waiting,
        group_of,
        messages::{Message, MessageSearch, Position},
        rename::unfinished_command,
        retry_pauses, slot_of, states,
    },
    error::truncate_error,
    lock,
};
use leasehold_runtime::{BoxError, Term};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeSet, HashSet},
    future::pending,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// The name of the checkpoint of [`Storage::send_to_many`].
const TO_MANY: &str = "leasehold.send_to_many";
/// The name of the checkpoint of [`Storage::send_to_all`]. It is a part of each message's sender, which is
/// how the receiver recognises these messages.
const TO_ALL: &str = "leasehold.send_to_all";
/// The version of [`SendProgress`].
const PROGRESS_VERSION: u32 = 1;
/// The maximum number of messages in one commit, and the size of the backlog at which [`reason_to_pause`]
/// holds the next commit back. With one number for both, the receivers have a full batch of work while the
/// next is being committed, and an unrelated message waits behind at most two batches.
const BATCH_SIZE: usize = 512;
/// How often the log shows the progress. A send of an hour then takes a few hundred lines.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// The progress of [`Storage::send_to_many`] or [`Storage::send_to_all`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BulkSend {
    /// The total number of messages sent, including those sent by earlier terms of the lease.
    pub sent: u64,
    /// Whether all messages are sent; the last ones may not have been handled yet. If `false`, the term was
    /// asked to stop, and the next term resumes the send.
    pub is_done: bool,
}

/// The value of the checkpoint.
#[derive(Serialize, Deserialize)]
struct SendProgress<P> {
    kind: String,
    sent: u64,
    /// The position of the last message that was sent. It is removed at the end, because it may be a key that
    /// is erased later.
    after: Option<P>,
    is_done: bool,
}

impl Storage {
    /// Sends a message for each row of `source`, exactly once, for example to import a table.
    ///
    /// `source` is called with the position of the last row sent, or with `None` at the start. It returns the
    /// next page of rows, each as `(position, receiver key, message)`. An empty page ends the job.
    ///
    /// Positions must be unique, like a primary key, and rows must always be returned in the same order of
    /// position. A page may have any length, and the same page may be requested more than once. A row that
    /// appears behind the position of the send, as by a late commit, is missed.
    ///
    /// The name of the term's lease identifies the job. Its progress is the checkpoint
    /// `leasehold.send_to_many` of that lease, so a later term resumes where this one left off, and returns
    /// at once if the job is done. The log shows the progress every 10 s.
    ///
    /// The send pauses while any of these is true:
    ///
    /// * At least 512 messages from this job are queued for the receivers of the next 512 rows.
    /// * At least 512 keys of the receiving kind have queued messages.
    /// * The receiving kind has reached its limit of queued messages.
    /// * The database is failing.
    ///
    /// A single mailbox that other senders have filled does not pause it. While the send is paused or waiting
    /// for `source`, it logs a warning with its progress and the reason every 10 s.
    ///
    /// The send returns early if the term is asked to stop. A message has the guarantees and the size limit
    /// of [`Turn::send`](crate::Turn::send).
    ///
    /// # Errors
    /// * Any error from `source`, [`checkpoint`](Self::checkpoint) or [`Checkpoint::save`].
    /// * [`StorageError::Invalid`] if a key or message is invalid. The error includes the row's position.
    /// * [`StorageError::Invalid`] if a page contains the position that was passed to `source`, or two
    ///   consecutive rows with the same position.
    /// * [`StorageError::Config`] if an earlier call in this term reported the job as done. A second job
    ///   needs its own lease.
    /// * [`StorageError::Config`] if the lease was used to send to another kind. If that kind was renamed,
    ///   the job continues under the new name instead.
    ///
    /// After any error, a later call resumes after the last message that was committed.
    pub async fn send_to_many<To, P, F>(
        &self,
        term: &Term,
        source: impl FnMut(Option<P>) -> F,
    ) -> Result<BulkSend, BoxError>
    where
        To: Entity,
        P: Serialize + DeserializeOwned + Clone + PartialEq,
        F: Future<Output = Result<Vec<(P, String, To::Protocol)>, BoxError>>,
    {
        Job::claim::<To>(self, term, TO_MANY).await?.run::<To, F>(source).await
    }

    /// Sends a message to each entity of a kind that has a stored state, exactly once. Entities that are
    /// created during the send may be missed. It is paced and resumed like
    /// [`send_to_many`](Self::send_to_many), with the checkpoint `leasehold.send_to_all`.
    ///
    /// These messages differ from others in two ways:
    ///
    /// * If the entity has no state when its message is due, the message is dropped without a turn. So a
    ///   deleted entity stays deleted.
    /// * The turn stores a state that was [upgraded](Entity::upgrade), even if the handler changes nothing.
    ///   It also stores one that has a [removed field](Entity::REMOVED_FIELDS).
    ///
    /// # Errors
    /// Like [`send_to_many`](Self::send_to_many). [`StorageError::Config`] if the database does not have the
    /// kind, or is renaming it.
    ///
    /// # Example
    /// ```
    /// # use leasehold::entity::prelude::*;
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Serialize, Deserialize)]
    /// # enum Msg { Credit(u64) }
    /// # protocol!(Msg, name = "account");
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # struct Account { balance: u64 }
    /// # impl Entity for Account {
    /// #     const KIND: &str = "account";
    /// #     type Protocol = Msg;
    /// #     type Shared = ();
    /// #     async fn handle(&mut self, Msg::Credit(amount): Msg, _: &mut Turn<Self>) -> Result<(), BoxError> {
    /// #         self.balance += amount;
    /// #         Ok(())
    /// #     }
    /// # }
    /// async fn pay_bonus(storage: Storage, term: Term) -> Result<(), BoxError> {
    ///     let progress = storage.send_to_all::<Account>(&term, |_key| Msg::Credit(10)).await?;
    ///     println!("{} accounts so far", progress.sent);
    ///     Ok(())
    /// }
    /// ```
    pub async fn send_to_all<To: Entity>(
        &self,
        term: &Term,
        message: impl Fn(&str) -> To::Protocol,
    ) -> Result<BulkSend, BoxError> {
        let message = &message;
        let source = move |after: Option<String>| async move {
            let keys = self.keys_after(To::KIND, after.unwrap_or_default()).await?;
            let row = |key: String| (key.clone(), key.clone(), message(&key));
            Ok(keys.into_iter().map(row).collect())
        };
        Job::claim::<To>(self, term, TO_ALL).await?.run::<To, _>(source).await
    }

    /// Reads the next page of the keys that have a state. While the database fails, this waits.
    async fn keys_after(&self, kind: &str, after: String) -> Result<Vec<String>, StorageError> {
        let database = &**self.database();
        let mut backoff = None;
        loop {
            // A renaming marks the kind before it moves any state. The mark is therefore read after the page:
            // if it is absent, no key can have been moved out of the page.
            let read = async {
                let states = states::versions(database, kind, &after, BATCH_SIZE).await?;
                Ok::<_, Fault>((states, group_of(database, kind).await?))
            };
            let fault = match read.await {
                Ok((states, group)) => {
                    require_kind(kind, group)?;
                    return Ok(states.into_iter().map(|state| state.key).collect());
                }
                Err(fault) => fault,
            };
            let is_first_failure = backoff.is_none();
            if is_first_failure {
                tracing::warn!(target: TARGET, kind, error = fault.why, "a bulk send waits for its database");
            }
            let pause = backoff.get_or_insert_with(retry_pauses).next_delay();
            sleep(pause).await;
        }
    }
}

/// Fails unless the database has the kind, and is not renaming it. `group` is the kind's row of `assignment`.
fn require_kind(kind: &str, group: Option<AssignedGroup>) -> Result<(), StorageError> {
    let Some(AssignedGroup { name, .. }) = group else {
        let why =
            format!("this database has no entities of the kind `{kind}`: serve it before you send to it");
        return Err(StorageError::Config(why));
    };
    if let Some(command) = unfinished_command(&name) {
        let why = format!("a bulk send to the kind `{kind}` cannot go on until `{command}` has finished");
        return Err(StorageError::Config(why));
    }
    Ok(())
}

/// Returns whether a stored message was sent by [`Storage::send_to_all`].
pub(super) fn is_sent_to_all(row: &Message) -> bool {
    let Some((kind, key)) = &row.sender else { return false };
    &**kind == CHECKPOINT && key.split_once(SEPARATOR).is_some_and(|(_lease, name)| name == TO_ALL)
}

/// One term's part of a bulk send.
struct Job<'a, P> {
    storage: &'a Storage,
    term: &'a Term,
    checkpoint: Checkpoint,
    /// Whether errors may show positions. The positions of `send_to_all` are keys, which may be secret.
    may_show_positions: bool,
    /// The checkpoint's value. It is ahead of the database while a batch is being sent.
    progress: SendProgress<P>,
    logged_at: Instant,
}

impl<'a, P: Serialize + DeserializeOwned + Clone + PartialEq> Job<'a, P> {
    /// Claims the checkpoint `name` of the term's lease, and loads the progress of earlier terms. If the
    /// receiving kind was renamed since, this saves the new name.
    async fn claim<To: Entity>(
        storage: &'a Storage,
        term: &'a Term,
        name: &str,
    ) -> Result<Self, StorageError> {
        let mut checkpoint = storage.named_checkpoint(term, name).await?;
        // A mailbox that others have filled must not stop the send to all other keys.
        checkpoint.waits_for_full_receivers = false;
        let at_start = || SendProgress { kind: To::KIND.to_owned(), sent: 0, after: None, is_done: false };
        let progress = checkpoint.load(PROGRESS_VERSION)?.unwrap_or_else(at_start);
        let mut job = Self {
            storage,
            term,
            checkpoint,
            may_show_positions: name == TO_MANY,
            progress,
            logged_at: Instant::now(),
        };
        if job.progress.kind != To::KIND {
            job.follow_kind_rename(To::KIND).await?;
        }
        Ok(job)
    }

    /// Redirects the job to `kind` if its former kind no longer exists, which implies a rename. Requiring a
    /// new lease instead would send all messages again.
    async fn follow_kind_rename(&mut self, kind: &str) -> Result<(), StorageError> {
        let database = &**self.storage.database();
        let former = &self.progress.kind;
        let former_group = group_of(database, former).await?;
        if former_group.is_some() {
            require_kind(former, former_group)?;
            return Err(StorageError::Config(format!(
                "the lease {} has a bulk send to the kind `{former}`: give the one to `{kind}` a lease of \
                 its own, unless you are changing `KIND`, which needs `leasehold entity rename`",
                self.term.name()
            )));
        }
        require_kind(kind, group_of(database, kind).await?)?;
        kind.clone_into(&mut self.progress.kind);
        self.checkpoint.save(PROGRESS_VERSION, &self.progress).await
    }

    /// Sends batches until the source is exhausted, or the term is asked to stop.
    async fn run<To: Entity, F>(
        mut self,
        mut source: impl FnMut(Option<P>) -> F,
    ) -> Result<BulkSend, BoxError>
    where
        F: Future<Output = Result<Vec<(P, String, To::Protocol)>, BoxError>>,
    {
        let term = self.term;
        if self.progress.is_done {
            self.mark_finished()?;
            let SendProgress { kind, sent, .. } = &self.progress;
            tracing::info!(
                target: TARGET,
                lease = %term.name(),
                kind,
                sent,
                "a bulk send was done before, and sends nothing; a new job needs a new lease"
            );
        }
        let mut rows = Vec::new().into_iter();
        while !self.progress.is_done {
            if rows.len() == 0 {
                let read = Box::pin(source(self.progress.after.clone()));
                let reason = "its source has not returned the next rows";
                let read_with_warnings = warn_while_pending(term, To::KIND, self.progress.sent, reason, read);
                let Some(result) = unless_stopped(term, read_with_warnings).await? else { break };
                let page = result?;
                self.check_positions(page.iter().map(|(position, ..)| position))?;
                rows = page.into_iter();
            }
            let is_source_exhausted = rows.len() == 0;
            if is_source_exhausted {
                self.finish().await?;
                break;
            }
            let receivers = rows.as_slice().iter().take(BATCH_SIZE).map(|(_, key, _)| key.clone()).collect();
            let ready = unless_stopped(term, self.wait_for_receivers(&receivers)).await?;
            if ready.is_none() {
                break;
            }
            self.send_batch::<To>(&mut rows).await?;
        }
        Ok(BulkSend { sent: self.progress.sent, is_done: self.progress.is_done })
    }

    /// Rejects a page that repeats the last sent position, or has the same position twice in a row. A source
    /// that ignores the position would otherwise send its rows again and again.
    fn check_positions<'p>(&'p self, positions: impl Iterator<Item = &'p P>) -> Result<(), StorageError> {
        let last_sent = self.progress.after.as_ref();
        let mut previous = None;
        for position in positions {
            if last_sent == Some(position) || previous == Some(position) {
                let why = "its source has repeated a position, but must return only rows after the given \
                           one, each with its own position";
                return Err(self.invalid_row_error(self.progress.sent, position, why));
            }
            previous = Some(position);
        }
        Ok(())
    }

    /// Builds the error for an invalid row, with its position unless that may be secret.
    fn invalid_row_error(&self, sent: u64, position: &P, why: &str) -> StorageError {
        match serde_json::to_string(position) {
            Ok(position) if self.may_show_positions => {
                abort_error(sent, &format!("at the position {}, {why}", truncate_error(position)))
            }
            _ => abort_error(sent, why),
        }
    }

    /// Polls until the next batch may be sent to `receivers`, and warns every [`LOG_EVERY`] meanwhile.
    async fn wait_for_receivers(&mut self, receivers: &HashSet<String>) {
        let mut backoff = retry_pauses();
        let mut warn_at = Instant::now() + LOG_EVERY;
        loop {
            let check = reason_to_pause(self.storage, &self.progress.kind, self.checkpoint.key(), receivers);
            let reason = match check.await {
                Ok(None) => return,
                Ok(Some(reason)) => reason,
                Err(fault) => format!("its database fails: {}", fault.why),
            };
            if Instant::now() >= warn_at {
                warn_at = Instant::now() + LOG_EVERY;
                warn_of_pause(self.term, &self.progress.kind, self.progress.sent, &reason);
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Commits as many of the rows as fit into one batch, together with the new progress.
    async fn send_batch<To: Entity>(
        &mut self,
        rows: &mut impl Iterator<Item = (P, String, To::Protocol)>,
    ) -> Result<(), StorageError> {
        let sent_before = self.progress.sent;
        for (position, key, message) in rows.take(BATCH_SIZE) {
            self.checkpoint.send::<To>(key, message);
            self.checkpoint
                .check_messages()
                .map_err(|why| self.invalid_row_error(sent_before, &position, &why))?;
            self.progress.after = Some(position);
            self.progress.sent += 1;
            if !self.checkpoint.has_room_for_any_message() {
                break;
            }
        }
        let save = Box::pin(self.checkpoint.save(PROGRESS_VERSION, &self.progress));
        let reason = "its database has not committed the next messages";
        match warn_while_pending(self.term, To::KIND, sent_before, reason, save).await {
            Err(StorageError::Invalid(why)) => return Err(abort_error(sent_before, &why)),
            result => result?,
        }
        self.log_progress();
        Ok(())
    }

    /// Saves and logs that the job is done, and marks it as finished for this term.
    async fn finish(&mut self) -> Result<(), StorageError> {
        self.progress.after = None;
        self.progress.is_done = true;
        self.checkpoint.save(PROGRESS_VERSION, &self.progress).await?;
        let SendProgress { kind, sent, .. } = &self.progress;
        tracing::info!(target: TARGET, lease = %self.term.name(), kind, sent, "a bulk send is done");
        self.mark_finished()
    }

    /// Records that the job has been reported as done in this term, and fails if it was reported before. The
    /// caller then most likely meant to start a second job, which would otherwise succeed without sending
    /// anything.
    fn mark_finished(&self) -> Result<(), StorageError> {
        let mark =
            Arc::new(FinishedSend { checkpoint: self.checkpoint.key().to_owned(), fence: self.term.fence() });
        let mut marks = lock(&self.storage.finished_sends);
        if marks.iter().filter_map(Weak::upgrade).any(|earlier| earlier == mark) {
            return Err(StorageError::Config(format!(
                "the bulk send of the lease {} is done, and a second one would send nothing: give it a lease \
                 of its own",
                self.term.name()
            )));
        }
        marks.retain(|earlier| earlier.strong_count() > 0);
        marks.push(Arc::downgrade(&mark));
        // The term aborts its tasks when it ends, so this task keeps the mark alive for exactly that long.
        self.term.spawn(async move {
            let _mark = mark;
            pending::<()>().await;
        });
        Ok(())
    }

    fn log_progress(&mut self) {
        if self.logged_at.elapsed() < LOG_EVERY {
            return;
        }
        self.logged_at = Instant::now();
        let SendProgress { kind, sent, .. } = &self.progress;
        tracing::info!(target: TARGET, lease = %self.term.name(), kind, sent, "a bulk send is under way");
    }
}

/// Returns why the checkpoint `sender` must not yet send a batch to `receivers`, or `None` if it may.
async fn reason_to_pause(
    storage: &Storage,
    kind: &str,
    sender: &str,
    receivers: &HashSet<String>,
) -> Result<Option<String>, Fault> {
    if storage.backend.destinations.is_kind_full(kind) {
        return Ok(Some(format!("the kind is full; see `leasehold entity stuck {kind} --by count`")));
    }
    let database = &**storage.database();
    // Searching as if the kind had a single shard covers all of its mailboxes. The search probes each mailbox
    // once, so a long mailbox costs no more than a short one.
    let search = MessageSearch {
        kind: kind.into(),
        shard_count: 1,
        shards: vec![0],
        after: Position::default(),
        except: Vec::new(),
        limit: BATCH_SIZE as u32,
    };
    let mailboxes = database.search(search).await?.mailboxes;
    if mailboxes.len() >= BATCH_SIZE {
        return Ok(Some(format!(
            "at least {BATCH_SIZE} keys have waiting messages; see `leasehold entity failures {kind}`"
        )));
    }
    // Only the next receivers count, so a stuck key stops nothing once the send has passed it.
    let keys = mailboxes.iter().map(|mailbox| mailbox.position.key.as_str());
    let slots: BTreeSet<_> = keys.filter(|key| receivers.contains(*key)).map(slot_of).collect();
    if !slots.is_empty() && has_waiting(database, kind, sender, &slots, BATCH_SIZE).await? {
        return Ok(Some(format!(
            "at least {BATCH_SIZE} of its messages wait for its next receivers; see \
             `leasehold entity stuck {kind} --by count`"
        )));
    }
    Ok(None)
}

/// Awaits `work`, and logs a warning every [`LOG_EVERY`] until it completes.
async fn warn_while_pending<T>(
    term: &Term,
    kind: &str,
    sent: u64,
    reason: &str,
    mut work: impl Future<Output = T> + Unpin,
) -> T {
    loop {
        match timeout(LOG_EVERY, &mut work).await {
            Ok(done) => return done,
            Err(_) => warn_of_pause(term, kind, sent, reason),
        }
    }
}

fn warn_of_pause(term: &Term, kind: &str, sent: u64, reason: &str) {
    tracing::warn!(target: TARGET, lease = %term.name(), kind, sent, reason, "a bulk send is paused");
}

fn abort_error(sent: u64, why: &str) -> StorageError {
    StorageError::Invalid(format!("a bulk send has stopped after {sent} messages: {why}"))
}

/// Awaits `work`. Returns `None` if the term is asked to stop first, and fails if it is lost.
async fn unless_stopped<T>(term: &Term, work: impl Future<Output = T>) -> Result<Option<T>, StorageError> {
    let until_stop = async {
        tokio::select! {
            biased;
            _ = term.quiescing() => Ok(None),
            done = work => Ok(Some(done)),
        }
    };
    while_held(term, until_stop).await
}
