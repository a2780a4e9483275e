//! The rows and columns of the table.

use std::fmt;

/// Through what the work reaches its server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Client {
    Sqlx,
    Deadpool,
    Redis,
    /// The connections that entities make to PostgreSQL.
    Storage,
    Psql,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    Election,
    Shards,
    Guard,
    Schedule,
    /// A schedule with `led_by`.
    LedSchedule,
    Crontab,
    Entities,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The password changes, and the sessions are ended.
    RefusedLogin,
    /// The sessions go on without their rights.
    RevokedRights,
    ReadOnly,
    /// On PostgreSQL, the sessions that begin meanwhile stay read-only after the mend.
    BrieflyReadOnly,
    /// The sessions are ended, and a connection limit admits no new one.
    Full,
    /// The same, before the replica `a` joins.
    FullAtJoin,
    RefusedConnections,
    /// Nothing arrives until the mend, and the connections stay open.
    SilentLink,
    /// The user's code returns an error at once.
    FailingJob,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Only the replica `a` is broken.
    One,
    All,
    /// Like `All`, but the standby of an election has never led.
    AllWithNewStandby,
}

#[derive(Debug, Clone, Copy)]
pub struct Case {
    pub client: Client,
    pub work: Work,
    pub fault: Fault,
    pub scope: Scope,
}

const FAULTS: [Fault; 9] = [
    Fault::RefusedLogin,
    Fault::RevokedRights,
    Fault::ReadOnly,
    Fault::BrieflyReadOnly,
    Fault::Full,
    Fault::FullAtJoin,
    Fault::RefusedConnections,
    Fault::SilentLink,
    Fault::FailingJob,
];

impl Client {
    const fn works(self) -> &'static [Work] {
        match self {
            Self::Storage => &[Work::Entities],
            Self::Psql => &[Work::Crontab],
            _ => &[Work::Election, Work::Shards, Work::Guard, Work::Schedule, Work::LedSchedule],
        }
    }
}

impl Work {
    /// Returns the number of *lanes*, which are sequences of records that advance by themselves.
    pub const fn lanes(self) -> u32 {
        if matches!(self, Self::Shards | Self::Entities) { 4 } else { 1 }
    }

    pub const fn has_one_leader(self) -> bool {
        matches!(self, Self::Election | Self::Guard | Self::LedSchedule)
    }
}

impl Case {
    pub fn all_of(clients: &[Client]) -> Vec<Self> {
        let mut cases = Vec::new();
        for &client in clients {
            for &work in client.works() {
                for fault in FAULTS {
                    for scope in [Scope::One, Scope::All, Scope::AllWithNewStandby] {
                        cases.push(Self { client, work, fault, scope });
                    }
                }
            }
        }
        cases.retain(|case| case.applies());
        cases
    }

    fn applies(self) -> bool {
        // leasehold does not see the error of a round, and that of an entity's handler goes to its caller. The
        // error of a job does not end the term of `led_by`.
        if self.fault == Fault::FailingJob {
            return match self.work {
                Work::Guard | Work::Entities => false,
                Work::LedSchedule => self.scope == Scope::All,
                _ => self.scope != Scope::AllWithNewStandby,
            };
        }
        // A replica that cannot use the database of its entities fails to start, and so never joins.
        if self.fault == Fault::FullAtJoin && self.work == Work::Entities {
            return false;
        }
        self.scope != Scope::AllWithNewStandby
            || (self.work.has_one_leader() && self.fault != Fault::FullAtJoin)
    }

    /// Returns whether all terms must outlast a fault of all replicas. A worker that returns ends its term, and
    /// a replica that has never opened the resource cannot know that it is broken too.
    pub fn keeps_its_terms(self) -> bool {
        match self.fault {
            Fault::FailingJob => self.work == Work::LedSchedule,
            Fault::FullAtJoin => false,
            Fault::BrieflyReadOnly => true,
            _ => self.scope == Scope::All,
        }
    }

    /// Returns texts in lower case, each of which names the cause.
    pub fn causes(self) -> &'static [&'static str] {
        let is_redis = self.client == Client::Redis;
        match self.fault {
            Fault::RefusedLogin => &["password authentication failed", "wrongpass"],
            Fault::RevokedRights | Fault::ReadOnly | Fault::BrieflyReadOnly if is_redis => {
                &["noperm", "no permissions", "can't run this command"]
            }
            Fault::RevokedRights => &["permission denied"],
            Fault::ReadOnly | Fault::BrieflyReadOnly => &["read-only"],
            Fault::Full | Fault::FullAtJoin => &["too many connections", "maxclients"],
            Fault::RefusedConnections => &["reset", "closed", "broken pipe"],
            Fault::SilentLink => &["not answer", "no answer", "timed out", "timeout"],
            Fault::FailingJob => &["the disk is full"],
        }
    }

    /// Returns a name for this case's roles, rows and keys.
    pub fn id(self) -> String {
        self.to_string().replace('/', "_").to_lowercase()
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{:?}/{:?}/{:?}", self.client, self.work, self.fault, self.scope)
    }
}
