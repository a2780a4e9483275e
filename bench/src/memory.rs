//! The resident memory of a process.

use anyhow::Context as _;

const RESIDENT_FIELD: usize = 1;
const SHARED_FIELD: usize = 2;

pub(crate) fn resident() -> anyhow::Result<u64> {
    resident_of(std::process::id())
}

pub(crate) fn resident_of(process: u32) -> anyhow::Result<u64> {
    read_statm(process, RESIDENT_FIELD)
}

/// The resident memory of this process without its code and other files: the heap and the stacks.
pub(crate) fn anonymous() -> anyhow::Result<u64> {
    Ok(resident()?.saturating_sub(read_statm(std::process::id(), SHARED_FIELD)?))
}

fn read_statm(process: u32, field: usize) -> anyhow::Result<u64> {
    let statm = std::fs::read_to_string(format!("/proc/{process}/statm"))
        .context("resident memory is read from /proc")?;
    let pages: u64 = statm.split(' ').nth(field).context("statm has too few fields")?.parse()?;
    Ok(pages * rustix::param::page_size() as u64)
}
