//! The resident memory of a process.

use anyhow::Context as _;

pub(crate) fn resident() -> anyhow::Result<u64> {
    resident_of(std::process::id())
}

pub(crate) fn resident_of(process: u32) -> anyhow::Result<u64> {
    let statm = std::fs::read_to_string(format!("/proc/{process}/statm"))
        .context("resident memory is read from /proc")?;
    let pages: u64 = statm.split(' ').nth(1).context("statm has a second field")?.parse()?;
    Ok(pages * rustix::param::page_size() as u64)
}
