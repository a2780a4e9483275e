//! The commands that list or change messages, timers and tasks by id, key or kind.

use super::{KEYS, LARGE_ROWS, Operator, print, render, report, usage};
use crate::{cli::Failed, exit::Exit, say};
use leasehold_entity::extension::admin::{Action, Selection};
use serde_json::json;

const NOTHING: &str = "nothing was changed, because this command applies to none of the work; `leasehold entity show` lists that of a key, with the ids";

/// What an id must name.
const fn needs(action: Action) -> &'static str {
    match action {
        Action::List => "dead letter",
        Action::Revive => "dead letter, and no work that has failed, with the id",
        Action::Drop => "dead letter, and no waiting work, with the id",
        Action::Retry => "waiting work that has failed with the id",
        Action::SetAside => "waiting work with the id",
    }
}

impl Operator {
    pub(super) async fn rows(
        &self,
        kind: &str,
        key: Option<String>,
        ids: &[i64],
        action: Action,
    ) -> Result<(), Exit> {
        if !self.page_through(kind, key, ids, action).await? && action != Action::List {
            say::note(NOTHING);
        }
        Ok(())
    }

    /// Returns whether there was any row.
    async fn page_through(
        &self,
        kind: &str,
        key: Option<String>,
        ids: &[i64],
        action: Action,
    ) -> Result<bool, Exit> {
        self.admin.layout(kind).await?;
        let render = if self.json { render::message_json } else { render::message_text };
        let (write, mut result) = (if action == Action::List { print } else { report }, Ok(false));
        for id in ids.iter().copied().map(Some).chain(ids.is_empty().then_some(None)) {
            let mut pages =
                self.admin.pages(&Selection { kind, key: key.as_deref(), id }, action, LARGE_ROWS);
            let mut has_any = false;
            while let Some(page) = pages.next().await? {
                write(&page.iter().map(|message| render(message) + "\n").collect::<String>())?;
                has_any = true;
            }
            if has_any {
                result = result.map(|_| true);
            } else if let Some(id) = id {
                result = Err(usage(&format!("the kind `{kind}` has no {} {id}", needs(action))));
            }
        }
        result
    }

    pub(super) async fn retry(&self, Failed { kind, ids, key, .. }: Failed) -> Result<(), Exit> {
        let mut has_any = self.page_through(&kind, key.clone(), &ids, Action::Retry).await?;
        let line = |key: &String| {
            self.line(
                &json!({ "key": key, "trigger": "alarm" }),
                &format!("the alarm of {}", render::key(key)),
            )
        };
        // An alarm has no id.
        let mut after = ids.is_empty().then(String::new);
        while let Some(last) = &after {
            let mut keys = self.admin.retry_alarms(&kind, key.as_deref(), last, KEYS).await?;
            report(&keys.iter().map(line).collect::<String>())?;
            after = keys.pop();
            has_any |= after.is_some();
        }
        if !has_any {
            say::note(NOTHING);
        }
        Ok(())
    }
}
