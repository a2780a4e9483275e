//! Finds out on which kind of filesystem a path is.

use crate::platform::DiskKind;
use std::path::Path;

/// Classifies the filesystem that contains `path`.
#[cfg(any(target_os = "linux", target_os = "android"))]
pub(super) fn disk_kind(path: &Path) -> DiskKind {
    // The type of this field depends on the architecture, but 32 bits suffice.
    rustix::fs::statfs(path).map_or(DiskKind::Ordinary, |stat| kind_of_magic(stat.f_type as u32))
}

/// Takes a magic number of statfs(2). The `stat` of GNU coreutils lists those from outside the kernel too.
#[cfg(any(target_os = "linux", target_os = "android"))]
const fn kind_of_magic(magic: u32) -> DiskKind {
    match magic {
        0x0102_1994 | 0x8584_58F6 => DiskKind::Memory, // tmpfs, ramfs
        0x794C_7630 => DiskKind::Layer,                // overlayfs
        0x0000_6969 => DiskKind::Remote("NFS"),
        0xFF53_4D42 | 0xFE53_4D42 | 0x0000_517B => DiskKind::Remote("SMB"),
        0x6573_5546 => DiskKind::Forwarded("FUSE"),
        0x0102_1997 => DiskKind::Forwarded("9P"),
        0x00C3_6400 => DiskKind::Remote("Ceph"),
        0x0BD0_0BD0 => DiskKind::Remote("Lustre"),
        0x5346_414F | 0x6B41_4653 => DiskKind::Remote("AFS"),
        0x0116_1970 => DiskKind::Remote("GFS2"),
        0x7461_636F => DiskKind::Remote("OCFS2"),
        0x4750_4653 => DiskKind::Remote("GPFS"),
        0x7375_7245 => DiskKind::Remote("Coda"),
        0x1983_0326 => DiskKind::Remote("BeeGFS"),
        0xAAD7_AAEA => DiskKind::Remote("PanFS"),
        0xBEEF_DEAD => DiskKind::Remote("StorNext"),
        0x0131_11A8 => DiskKind::Remote("IBRIX"),
        0x0000_564C => DiskKind::Remote("NCP"),
        0x786F_4256 => DiskKind::Forwarded("a VirtualBox folder"),
        0xBACB_ACBC => DiskKind::Forwarded("a VMware folder"),
        0x7C7C_6673 => DiskKind::Forwarded("a Parallels folder"),
        _ => DiskKind::Ordinary,
    }
}

/// Classifies the filesystem that contains `path`.
#[cfg(any(target_os = "macos", target_os = "freebsd"))]
pub(super) fn disk_kind(path: &Path) -> DiskKind {
    let Ok(stat) = rustix::fs::statfs(path) else { return DiskKind::Ordinary };
    // This is `MNT_LOCAL`, which rustix lacks. Both systems have this value, in integers of different sizes.
    let is_local = stat.f_flags & 0x1000 != 0;
    // The sign of a `c_char` depends on the architecture.
    let name = stat.f_fstypename.map(|letter| letter.to_ne_bytes()[0]);
    kind_of_mount(is_local, &String::from_utf8_lossy(&name))
}

/// Takes what statfs(2) of macOS or FreeBSD reports: whether the mount is local, and the name of its type.
#[cfg(any(target_os = "macos", target_os = "freebsd", test))]
fn kind_of_mount(is_local: bool, type_name: &str) -> DiskKind {
    let type_name = type_name.to_ascii_lowercase();
    // These may lack the flag even if their files are on this host.
    if type_name.contains("fuse") {
        DiskKind::Forwarded("FUSE")
    } else if ["virtio", "p9fs", "vbox", "vmhgfs", "prl_fs"].iter().any(|word| type_name.contains(word)) {
        DiskKind::Forwarded("a shared folder of a virtual machine")
    } else if is_local {
        DiskKind::Ordinary
    } else {
        DiskKind::Remote("a network filesystem")
    }
}

#[cfg(not(any(target_os = "linux", target_os = "android", target_os = "macos", target_os = "freebsd")))]
pub(super) fn disk_kind(_: &Path) -> DiskKind {
    DiskKind::Ordinary
}

#[cfg(target_os = "linux")]
#[test]
fn only_filesystems_that_are_surely_on_a_network_are_refused() {
    assert_eq!(kind_of_magic(rustix::fs::NFS_SUPER_MAGIC as u32), DiskKind::Remote("NFS"));
    assert_eq!([0x7375_7245, 0x1983_0326].map(kind_of_magic), ["Coda", "BeeGFS"].map(DiskKind::Remote));
    // Rootless containers and sandboxes have their local disks on these.
    assert_eq!([0x6573_5546, 0x0102_1997].map(kind_of_magic), ["FUSE", "9P"].map(DiskKind::Forwarded));
}

#[test]
fn a_mount_that_is_not_local_is_refused_unless_it_is_forwarded() {
    assert_eq!(kind_of_mount(true, "apfs\0\0"), DiskKind::Ordinary);
    for name in ["nfs", "smbfs", "webdav"] {
        assert!(matches!(kind_of_mount(false, name), DiskKind::Remote(_)), "{name}");
    }
    for name in ["macfuse", "fusefs.sshfs", "AppleVirtIOFS", "p9fs"] {
        assert!(matches!(kind_of_mount(false, name), DiskKind::Forwarded(_)), "{name}");
    }
}
