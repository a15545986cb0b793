//! Runs a member of d-engine (Rust), whose package has no program of its own. The member runs until
//! it is killed.
//!
//!     d-engine-member CONFIG.toml

use std::error::Error;

use d_engine::StandaloneEngine;
use tokio::sync::watch;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let config = std::env::args().nth(1).ok_or("usage: d-engine-member CONFIG.toml")?;
    let (_stop, stopped) = watch::channel(());
    Ok(StandaloneEngine::run_with(&config, stopped).await?)
}
