//! The program of the tutorial. Its file has no such comment, so that a test can include it too.

include!("main.rs");
