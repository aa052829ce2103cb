//! `quorate import`: moves keys between an etcd and a cluster, in both directions.

mod migration;
mod to_etcd;

use crate::text::mask_passwords;
use crate::tools::connection::ConnectionArgs;
use crate::tools::tool::{Failure, Tool, print, print_summary};
use crate::transfer::import::{DirArgs, import_dir};
use crate::v2_client::GetOptions;
use clap::{ArgGroup, Parser};
use migration::{Cluster, abort, cut_over, start};
use to_etcd::copy_to_etcd;

/// Error code of the v2 API: the user is unknown, or lacks the permission.
const UNAUTHORIZED: u16 = 110;

/// The arguments after `quorate import`.
#[derive(Debug, Parser)]
#[command(
    name = "quorate import",
    about = "Migrate keys from etcd to an empty Quorate cluster, or copy them back to etcd.",
    override_usage = "\n  \
                      quorate import --from ETCD --to QUORATE [--also KEY]\n      \
                      copy the keys of a running etcd, and follow it\n  \
                      quorate import --to QUORATE --cut-over [--force]\n      \
                      let the new cluster take over\n  \
                      quorate import --to QUORATE --abort [--force]\n      \
                      empty the new cluster again\n  \
                      quorate import --from-dir DIR --out FILE [--v3]\n      \
                      convert the data of a stopped etcd to a backup\n  \
                      quorate import --from QUORATE --to ETCD\n      \
                      copy all keys to an empty etcd",
    after_help = "Every command can be interrupted and rerun. Before you rerun a copy to etcd, empty the destination.\n\n\
                  Exit status: 0 success, 1 failure, 2 wrong arguments.",
    group(ArgGroup::new("task").required(true).args(["from", "cut_over", "abort", "from_dir"]))
)]
pub(crate) struct Args {
    /// Client URLs of the source cluster. List all members to allow failover
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    from: Vec<String>,
    /// Client URLs of the empty destination cluster
    #[arg(long, value_name = "URL", aliases = ["endpoints", "endpoint", "peers"], value_delimiter = ',', default_value = "http://127.0.0.1:4001")]
    to: Vec<String>,
    /// A hidden directory to copy, such as /_coreos.com. etcd does not list them
    #[arg(long, value_name = "KEY", value_delimiter = ',', conflicts_with_all = ["cut_over", "abort", "from_dir"])]
    also: Vec<String>,
    /// Let the new cluster take over from etcd
    #[arg(long)]
    cut_over: bool,
    /// Take over even if clients still write directly to etcd, or if etcd is lost. With --abort, discard the only copy
    #[arg(long, conflicts_with_all = ["from", "from_dir"])]
    force: bool,
    /// Refuse the cut-over if a client wrote directly to etcd in the last SECONDS
    #[arg(long, value_name = "SECONDS", default_value_t = 60, conflicts_with_all = ["from", "abort", "from_dir"])]
    observe: u64,
    /// Abort the migration before the cut-over, and empty the new cluster
    #[arg(long)]
    abort: bool,
    #[command(flatten, next_help_heading = "Stopped etcd")]
    dir: Option<DirArgs>,
    #[command(flatten, next_help_heading = "Access to the clusters")]
    security: ConnectionArgs,
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        match &self.dir {
            Some(dir) => Ok(print_summary(&dir.out, &(import_dir(dir)? + "\n"))?),
            None => Ok(print(&(execute(&self).await? + "\n"))?),
        }
    }
}

/// Returns a summary.
async fn execute(args: &Args) -> Result<String, Failure> {
    let cluster = Cluster::new(&args.to, &args.security)?;
    if args.abort {
        return Ok(abort(&cluster, args.force).await?);
    }
    if args.cut_over {
        return Ok(cut_over(&cluster, args.force, args.observe).await?);
    }
    if cluster.is_quorate().await? {
        return Ok(start(&cluster, &args.from, &args.also).await?);
    }
    let source = args.security.client_of(&args.from)?;
    if !Cluster::new(&args.from, &args.security)?.is_quorate().await? {
        let (from, to) = (mask_passwords(&args.from), mask_passwords(&args.to));
        return Err(format!("neither {from} nor {to} is a Quorate cluster").into());
    }
    // The etcd need not know the user of the Quorate cluster.
    let mut etcd = args.security.client_of(&args.to)?;
    if etcd.get("/", &GetOptions::default()).await.is_err_and(|error| error.api_code() == Some(UNAUTHORIZED))
    {
        etcd = args.security.guest_of(&args.to)?;
    }
    Ok(copy_to_etcd(&source, &etcd).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_task_has_its_options() {
        let parse = |line: &str| Args::try_parse_from(line.split(' '));
        for line in [
            "import --from http://a,http://b --to http://c --also /_x",
            "import --to http://c --cut-over --force --observe 5",
            "import --abort",
            "import --abort --force",
            "import --from-dir d --out f --allow-damaged-end",
            "import --v3 --from-dir d --out f",
            "import --v3=false --from-dir d --out f",
        ] {
            assert!(parse(line).is_ok(), "{line}: {}", parse(line).unwrap_err());
        }
        assert!(parse("import --abort").unwrap().dir.is_none());
        for line in [
            "import --to http://c",
            "import --from http://a --cut-over",
            "import --from http://a --from-dir d --out f",
            "import --from-dir d",
            "import --out f --abort",
            "import --from http://a --force",
            "import --cut-over --also /_x",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
