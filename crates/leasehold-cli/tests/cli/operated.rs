//! What operators do to the program, and what it must do: the built binary, real servers, real faults. Each scenario is taken from
//! failures of other systems that were reported in public.

mod certificates;
mod connections;
mod containers;
mod names;
mod networks;
mod owners;
mod safety;
mod secrets;
mod servers;
mod signals;
mod strained;
mod temporary;
mod tokens;
mod troubles;
mod waiting;
