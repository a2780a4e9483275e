//! What only a file on a disk can suffer, and what only real processes can show.
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

#[cfg(unix)]
mod boot;
#[cfg(unix)]
mod cancel;
mod conformance;
#[cfg(unix)]
mod crowd;
mod damage;
#[cfg(unix)]
mod disk;
#[cfg(unix)]
mod foreign;
#[cfg(unix)]
mod gates;
#[cfg(unix)]
mod lifetime;
#[cfg(unix)]
mod modes;
#[cfg(unix)]
mod names;
#[cfg(unix)]
mod parts;
#[cfg(unix)]
mod renewals;
#[cfg_attr(windows, expect(dead_code, unused_imports, reason = "most tests need Unix"))]
mod support;
#[cfg(unix)]
mod takeover;
mod tokens;
#[cfg(unix)]
mod waking;
#[cfg(windows)]
mod windows;
