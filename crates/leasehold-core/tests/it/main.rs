//! The types, machines and stores of this crate, through its public API.
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

mod common;
mod driver;
mod formats;
mod gates;
mod grant;
mod handoff;
mod json;
mod properties;
mod public_types;
mod requests;
mod scripts;
mod sharing;
mod timetable;
mod tokens;
mod typed_notes;
