//! What operators do to the program, and what it must do: the built binary, real servers, real faults. Each scenario is taken from
//! failures of other systems that were reported in public.

mod certificates;
pub mod connections;
mod containers;
pub mod credentials;
pub mod networks;
mod owners;
mod safety;
pub mod strained;
pub mod tokens;
mod troubles;
