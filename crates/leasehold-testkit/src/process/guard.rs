//! Kills a process and its descendants when the test process itself is killed and cannot clean up.

use rustix::process::Pid;
use std::{
    io,
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
};

/// Waits for the end of standard input, and then kills the process `$1` with its group and its descendants.
///
/// All descendants are found before any is killed, because an orphan no longer names its parent. A server may
/// put its children into separate groups, and a frozen child does not notice that its parent is gone. Without
/// `/proc`, only the group is killed.
const SCRIPT: &str = r#"
    read -r _
    group=$1 family= generation=$1
    while [ -n "$generation" ]; do
        family="$family $generation" next=
        for stat in /proc/[0-9]*/stat; do
            read -r line < "$stat" || continue
            set -- ${line##*) }
            case " $generation " in *" $2 "*) id=${stat#/proc/}; next="$next ${id%/stat}" ;; esac
        done
        generation=${next# }
    done
    kill -s KILL -- "-$group" $family
"#;

/// A shell that runs [`SCRIPT`], and waits for EOF on a pipe that only this process holds open. The kernel
/// closes the pipe no matter how this process exits. Unlike a parent-death signal, this works on every Unix,
/// and from any thread.
#[derive(Debug)]
pub(super) struct Guard {
    shell: Child,
}

impl Guard {
    pub(super) fn spawn(group: Pid) -> io::Result<Self> {
        let shell = Command::new("/bin/sh")
            .args(["-c", SCRIPT, "leasehold-test-guard"])
            .arg(group.as_raw_nonzero().to_string())
            // In its own group, the guard survives a Ctrl-C at the terminal, which is when it is needed most.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { shell })
    }

    /// Kills the shell without triggering it. Call this once the group is gone, as its id may be reused.
    pub(super) fn disarm(&mut self) {
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}
