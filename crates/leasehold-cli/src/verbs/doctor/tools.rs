//! Recommends how to fence writes, by kind of store. The advice mirrors the table in `docs/choosing.md`.
//!
//! In the texts, `exclusive`, `fenced` and `Fenced` name APIs of the library, and `multi` is ZooKeeper's
//! transaction.

/// One recommendation. The lists below have the strongest protection first.
#[derive(Clone, Copy)]
pub(super) struct Advice {
    /// The kind of writes to protect.
    pub(super) writes: &'static str,
    /// How to keep a former lease holder from making those writes.
    pub(super) tool: &'static str,
}

const POSTGRES: [Advice; 3] = [
    Advice {
        writes: "writes to this database, in one short transaction",
        tool: "exclusive: the lock and the write are one transaction",
    },
    Advice {
        writes: "writes to this database, of many jobs",
        tool: "row claims: claim, work, and finish in the transaction of the result",
    },
    Advice {
        writes: "writes to this database, of longer work",
        tool: "a lease, and fenced in each transaction",
    },
];
const REDIS: [Advice; 1] = [Advice {
    writes: "writes to this Redis",
    tool: "a lease, and Fenced: the check and the write are one script",
}];
const ETCD: [Advice; 1] = [Advice {
    writes: "writes to this etcd",
    tool: "a lease, and the token compared in your own transaction",
}];
const ZOOKEEPER: [Advice; 1] =
    [Advice { writes: "writes to this ZooKeeper", tool: "a lease, and the token checked in your own multi" }];
const CONSUL: [Advice; 1] = [Advice {
    writes: "writes to this Consul",
    tool: "a lease, and the token compared in your own transaction",
}];
const BUCKET: [Advice; 1] = [Advice {
    writes: "writes to an object in S3 or a similar store",
    tool: "a lease, and an object behind the fence: leasehold_fence::object",
}];
const KUBERNETES: [Advice; 1] = [Advice {
    writes: "writes to objects of this cluster",
    tool: "a lease, and the token compared in an annotation",
}];
const ANY_STORE: [Advice; 2] = [
    Advice { writes: "files, a remote command", tool: "a lease, and leasehold fence check … -- CMD" },
    Advice { writes: "a service of yours", tool: "a lease, and the token in each request" },
];

/// Returns the advice that is specific to a kind of store, followed by the advice for all stores.
pub(super) fn advice_for(kind: &str) -> impl Iterator<Item = Advice> {
    let specific: &[Advice] = match kind {
        "postgres" => &POSTGRES,
        "redis" => &REDIS,
        "etcd" => &ETCD,
        "zookeeper" => &ZOOKEEPER,
        "consul" => &CONSUL,
        "bucket" => &BUCKET,
        "kubernetes" => &KUBERNETES,
        _ => &[],
    };
    specific.iter().chain(&ANY_STORE).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each recommendation must have a matching row in the table of `docs/choosing.md`.
    #[test]
    fn docs_table_lists_each_recommendation() {
        let page = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/choosing.md"));
        let rows: Vec<Vec<&str>> = page
            .lines()
            .filter(|line| line.starts_with("| "))
            .map(|line| line.split('|').map(str::trim).collect())
            // Four columns, plus an empty cell outside each outer `|`.
            .filter(|cells: &Vec<&str>| cells.len() == 6)
            .collect();
        let has_row = |place: &str, work: &str, tool: &[&str]| {
            rows.iter().any(|row| {
                row[1].starts_with(place)
                    && row[2].contains(work)
                    && tool.iter().all(|word| row[3].contains(word))
            })
        };
        assert!(has_row("one PostgreSQL database", "one short transaction", &["exclusive"]));
        assert!(has_row("one PostgreSQL database, many jobs", "", &["row claims"]));
        assert!(has_row("one PostgreSQL database", "longer than a transaction", &["lease", "fenced"]));
        assert!(has_row("Redis", "any", &["lease", "Fenced"]));
        assert!(has_row("etcd", "any", &["lease", "the token compared in your own transaction"]));
        assert!(has_row("ZooKeeper", "any", &["lease", "the token checked in your own multi"]));
        assert!(has_row("Consul", "any", &["lease", "the token compared in your own transaction"]));
        assert!(has_row("an object in S3 or a similar store", "any", &["lease", "object behind the fence"]));
        assert!(has_row("Kubernetes objects", "any", &["lease", "the token compared in an annotation"]));
        assert!(has_row("files, a remote command", "any", &["lease", "leasehold fence check … -- CMD"]));
        assert!(has_row("a service of yours", "any", &["lease", "the token in each request"]));
        assert_eq!(advice_for("postgres").count(), 5);
        assert_eq!(advice_for("sqlite").count(), 2);
    }
}
