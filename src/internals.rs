//! The modules of the crate, for its own programs, tests and benchmarks. They may change in any release.

#![allow(missing_docs)]

/// The commit of the source.
pub const COMMIT: &str = crate::COMMIT;

/// Whether the library was compiled with full optimization.
pub const IS_OPTIMIZED: bool = option_env!("QUORATE_UNOPTIMIZED").is_none();

pub mod member {
    pub use crate::member::*;
}
pub mod auth {
    pub use crate::auth::*;
}
pub mod v2_client {
    pub use crate::v2_client::*;
}
pub mod discovery {
    pub use crate::discovery::*;
}
pub mod frontend {
    pub use crate::frontend::*;
}
pub mod proto {
    pub use crate::proto::*;
}
pub mod replica {
    pub use crate::replica::*;
}
pub mod server {
    pub use crate::server::*;
}
pub mod storage {
    pub use crate::storage::*;
}
pub mod store {
    pub use crate::store::*;
}
pub mod tls {
    pub use crate::tls::*;
}
pub mod tools {
    pub use crate::tools::*;
}
pub mod transfer {
    pub use crate::transfer::*;
}
pub mod transport {
    pub use crate::transport::*;
}
