//! The messages, timers and tasks of one turn or checkpoint, until they are committed with it.

use super::json::encode;
use crate::{
    Entity, MAX_JSON_BYTES, check_name,
    database::{
        messages::{Due, Mail, NewMessage},
        slot_of,
    },
};
use leasehold_service::Protocol;
use serde::{Serialize, de::DeserializeOwned};
use std::time::Duration;

const MAX_ROWS: usize = 1024;
const MAX_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct Outbox {
    mail: Mail,
    /// How many of the new rows came before the latest [`cancel_all`](Self::cancel_all).
    before_cancel_all: usize,
    bytes: usize,
    /// The first one. Nothing is kept after it.
    failure: Option<String>,
}

/// What a timer or task has beyond a message.
pub(crate) struct Named<'a> {
    pub(crate) name: &'a str,
    pub(crate) due: Due,
    /// Its kind, and its idempotency key.
    pub(crate) task: Option<(&'static str, String)>,
}

impl Outbox {
    pub(crate) fn push<To: Entity>(
        &mut self,
        key: &str,
        named: Option<Named<'_>>,
        value: &(impl Serialize + DeserializeOwned),
    ) {
        let (name, due, task) =
            named.map_or((None, Due::After(Duration::ZERO), None), |it| (Some(it.name), it.due, it.task));
        name.into_iter().for_each(|name| self.cancel(name));
        let what = if task.is_some() { "task" } else { "message" };
        let body = match check_name("key of a receiver", key).and_then(|()| encode(what, value, None)) {
            Ok(body) => body.unwrap_or_default(),
            Err(why) => return self.fail(why),
        };
        self.bytes += body.len();
        if self.mail.sent.len() >= MAX_ROWS || self.bytes > MAX_BYTES {
            self.fail(format!(
                "one commit may have {MAX_ROWS} new messages, timers and tasks, with {MAX_BYTES} bytes in all"
            ));
        }
        if self.failure.is_none() {
            let (version, slot, name) = (To::Protocol::VERSION.into(), slot_of(key), name.map(Into::into));
            self.mail.sent.push(NewMessage {
                kind: To::KIND,
                key: key.into(),
                slot,
                name,
                task,
                version,
                body,
                due,
            });
        }
    }

    /// How many more rows with a body of so many bytes fit.
    pub(crate) fn room_for(&self, bytes: usize) -> usize {
        if bytes > MAX_JSON_BYTES {
            return 0;
        }
        (MAX_ROWS - self.mail.sent.len()).min(MAX_BYTES.saturating_sub(self.bytes) / bytes.max(1))
    }

    pub(crate) fn cancel(&mut self, name: &str) {
        if let Err(why) = check_name("name of a timer or task", name) {
            self.fail(why);
        } else if self.mail.cancelled.iter().any(|earlier| &**earlier == name) {
            if let Some(at) = self.mail.sent.iter().position(|new| new.name.as_deref() == Some(name)) {
                self.bytes -= self.mail.sent.remove(at).body.len();
                self.before_cancel_all -= usize::from(at < self.before_cancel_all);
            }
        } else if self.mail.cancelled.len() >= 2 * MAX_ROWS {
            self.fail(format!("one turn may set or cancel {} names", 2 * MAX_ROWS));
        } else {
            self.mail.cancelled.push(name.into());
        }
    }

    pub(crate) const fn cancel_all(&mut self) {
        self.mail.cancels_all = true;
        self.before_cancel_all = self.mail.sent.len();
    }

    pub(crate) fn fail(&mut self, why: String) {
        self.failure.get_or_insert(why);
    }

    pub(crate) fn check(&self) -> Result<&[NewMessage], String> {
        self.failure.clone().map_or(Ok(&self.mail.sent), Err)
    }

    /// `None` if it is empty.
    pub(crate) fn finish(self) -> Result<Option<Box<Mail>>, String> {
        self.check()?;
        let (mut mail, mut earlier) = (self.mail, 0..self.before_cancel_all);
        mail.sent.retain(|new| earlier.next().is_none() || new.name.is_none());
        let is_empty = mail.sent.is_empty() && mail.cancelled.is_empty() && !mail.cancels_all;
        Ok((!is_empty).then(|| Box::new(mail)))
    }
}
