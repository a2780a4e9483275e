//! Fenced writes: the types that all resources share, and the comparison itself.
//!
//! A resource remembers the highest fence that it has accepted from the terms of a lease: its *mark*. It accepts writes with that fence or
//! a higher one, and refuses lower ones. No clock is involved, so this works however late a write arrives.

use crate::{Fence, Grant, LeaseName, Lost, NameError, Permit, ResourceName, Stale, causes};
use std::{error::Error, fmt, sync::Arc, time::Duration};

/// What is compared: the fences of one lease at one resource.
///
/// A resource is whatever one mark protects: a table, some of its rows, a file, a prefix of a bucket. The fences of two leases cannot be
/// compared, so a resource has a separate mark for each lease.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Mark {
    /// The resource.
    pub resource: ResourceName,
    /// The lease.
    pub lease: LeaseName,
}

impl Mark {
    /// The fence that a writer presents to this mark, and how long its write may take, if that is known.
    ///
    /// # Errors
    /// [`FencedError::OtherLease`] for a term of another lease, and [`FencedError::Lost`] for one that is over.
    pub fn present(&self, writer: &(impl Writer + ?Sized)) -> Result<(Fence, Option<Duration>), FencedError> {
        if !writer.is_of(&self.lease) {
            return Err(FencedError::OtherLease { expected: self.lease.clone() });
        }
        Ok(writer.present()?)
    }

    /// Compares a fence with this mark, like [`compare`], and logs a refusal so that metrics count it.
    ///
    /// # Errors
    /// Like [`compare`].
    pub fn admit(&self, highest: Option<Fence>, presented: Fence) -> Result<(), FencedError> {
        compare(highest, presented).map_err(|refusal| match refusal {
            FencedError::Stale(stale) => stale.logged(&self.resource).into(),
            other => other,
        })
    }

    /// The mark of `resource` for the terms of `lease`.
    ///
    /// # Errors
    /// [`NameError`] if one of the names is not valid.
    pub fn new(resource: impl AsRef<str>, lease: impl AsRef<str>) -> Result<Self, NameError> {
        Ok(Self { resource: ResourceName::new(resource.as_ref())?, lease: LeaseName::new(lease.as_ref())? })
    }
}

/// The largest accepted distance between a fence and the mark. No lease advances this far between two writes, even if its fences follow the
/// clock (279 years in milliseconds), and it is far too small to exhaust the counter.
pub const MAX_JUMP: u64 = 1 << 43;

/// Compares a fence with the mark, which is `None` before the first write.
///
/// # Errors
/// [`FencedError::Stale`] and [`FencedError::Stray`]. The mark stays unchanged.
pub fn compare(mark: Option<Fence>, presented: Fence) -> Result<(), FencedError> {
    match mark {
        Some(highest) if presented < highest => Err(Stale { presented, highest }.into()),
        Some(highest) if presented.get() - highest.get() > MAX_JUMP => {
            Err(FencedError::Stray { presented, highest })
        }
        _ => Ok(()),
    }
}

/// A fenced write failed, or its outcome is unknown.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum FencedError {
    /// The resource has accepted a higher fence, so the writer's term is over. Nothing was written.
    #[error(transparent)]
    Stale(#[from] Stale),
    /// The fence is implausibly far above the highest accepted one. Accepting it would block all later writers for good. Nothing was
    /// written.
    #[error(
        "fence {presented} is implausibly far above {highest}, the highest accepted so far; nothing was written: check \
         where the token is from"
    )]
    Stray {
        /// The fence that was presented.
        presented: Fence,
        /// The highest fence that was accepted.
        highest: Fence,
    },
    /// The writer no longer holds its lease. Nothing was sent to the resource.
    #[error("{0}; nothing was written")]
    Lost(#[from] Lost),
    /// The mark cannot be read, so no write is accepted until it is repaired. Nothing was written.
    #[error(
        "the fence mark of {mark} cannot be read ({problem}); nothing was written: inspect the mark, then repair it"
    )]
    Unreadable {
        /// The mark.
        mark: Mark,
        /// What is wrong with it.
        problem: Arc<str>,
    },
    /// The resource failed. Nothing was written.
    #[error("nothing was written{}", causes("", &**.0))]
    Failed(Arc<dyn Error + Send + Sync>),
    /// The answer was lost. The write was made, may still be made, or was refused; it can only happen under this fence.
    #[error("it is unknown whether the write was made{}", causes("", &**.0))]
    Unknown(Arc<dyn Error + Send + Sync>),
    /// The writer holds another lease than the one that protects the resource. Nothing was written.
    #[error(
        "the resource is protected by lease {expected}, but the writer holds another lease; nothing was written: the \
         tokens of two leases cannot be compared"
    )]
    OtherLease {
        /// The lease that protects the resource.
        expected: LeaseName,
    },
    /// The resource needs a token that only one holder has, but the writer [shares](Writer::is_shared) its term. Nothing was written.
    #[error(
        "the resource needs a token that only one holder has, but lease {lease} is held shared; nothing was written: hold it \
         exclusively"
    )]
    Shared {
        /// The lease.
        lease: LeaseName,
    },
}

crate::debug_as_message!(FencedError);

impl FencedError {
    /// Whether the write may have been made, or may still be. If not, nothing was written.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }
}

/// For adapters of resources.
impl FencedError {
    /// The resource failed, and certainly nothing was written.
    pub fn failed(why: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Failed(why.into().into())
    }

    /// It is unknown whether the write was made.
    pub fn unknown(why: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Unknown(why.into().into())
    }

    /// The stored mark is not a fence.
    pub fn unreadable(mark: &Mark, problem: impl Into<Arc<str>>) -> Self {
        let problem = problem.into();
        match crate::format::newer(&format!("the record of {mark}"), &problem) {
            Some(newer) => Self::failed(newer),
            None => Self::Unreadable { mark: mark.clone(), problem },
        }
    }
}

/// The source of a write's fence: a term, which may write only while it lasts, or a bare fence that was received from another process.
pub trait Writer: Sync {
    /// The fence to present, and how long the write may take, if that is known.
    ///
    /// # Errors
    /// [`Lost`] if the term is over.
    fn present(&self) -> Result<(Fence, Option<Duration>), Lost>;

    /// The lease that issued the fence, if the writer has its name.
    fn issuer(&self) -> Option<&LeaseName> {
        None
    }

    /// Whether other holders may have the same fence at the same time, as in a shared hold. A bare fence does not tell.
    fn is_shared(&self) -> bool {
        false
    }

    /// Whether the fence may be one of this lease. A bare fence may be one of any.
    fn is_of(&self, lease: &LeaseName) -> bool {
        self.issuer().is_none_or(|issuer| issuer == lease)
    }
}

impl Writer for Fence {
    fn present(&self) -> Result<(Fence, Option<Duration>), Lost> {
        Ok((*self, None))
    }
}

impl Writer for Permit {
    fn present(&self) -> Result<(Fence, Option<Duration>), Lost> {
        Ok((self.fence(), None))
    }

    fn is_of(&self, lease: &LeaseName) -> bool {
        self.is_from(lease)
    }

    fn is_shared(&self) -> bool {
        self.is_of_sharer()
    }
}

impl Writer for Grant {
    fn present(&self) -> Result<(Fence, Option<Duration>), Lost> {
        Ok((self.check()?.fence(), Some(self.remaining())))
    }

    fn issuer(&self) -> Option<&LeaseName> {
        Some(self.name())
    }

    fn is_shared(&self) -> bool {
        self.claim().attempt.is_shared()
    }
}

impl<W: Writer + ?Sized> Writer for &W {
    fn present(&self) -> Result<(Fence, Option<Duration>), Lost> {
        (*self).present()
    }

    fn issuer(&self) -> Option<&LeaseName> {
        (*self).issuer()
    }

    fn is_of(&self, lease: &LeaseName) -> bool {
        (*self).is_of(lease)
    }

    fn is_shared(&self) -> bool {
        (**self).is_shared()
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "resource {} for lease {}", self.resource, self.lease)
    }
}
