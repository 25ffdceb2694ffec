//! The options that the load of devices and the standard workload share.

use std::time::Duration;

use carillon_cli::duration::parse_duration;
use clap::Args;

use crate::load::meter::STAMP_BYTES;
use crate::load::pacer::Arrival;

#[derive(Debug, Args)]
pub struct LoadArguments {
    /// Online users, each with one device
    ///
    /// By default 4,000, and 4,096 in the standard workload.
    #[arg(long, value_parser = clap::value_parser!(u32).range(2..=100_000))]
    pub users: Option<u32>,
    /// Online members of each group
    ///
    /// For `--conversations groups`, and for the standard workload.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(2..=100_000))]
    pub members: u32,
    /// Sends per second, of all users; comma-separated
    ///
    /// Several rates are measured one after the other. At the rate 0, devices send only heartbeats.
    #[arg(long, visible_alias = "rates", value_delimiter = ',', default_value = "1000",
          value_name = "SENDS_PER_S", value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    pub rate: Vec<u32>,
    /// Distribution of the sends over time
    #[arg(long, value_enum, default_value = "poisson")]
    pub arrival: Arrival,
    /// Bytes of each message
    ///
    /// At least 16. The texts of devices have at least 35.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(STAMP_BYTES as i64..=60_000))]
    pub payload: u32,
    /// Load before each measurement
    #[arg(long, default_value = "5s", value_parser = parse_duration)]
    pub warmup: Duration,
    /// Duration of each measurement
    #[arg(long, default_value = "20s", value_parser = parse_duration)]
    pub duration: Duration,
    /// Seed of the random choices, to repeat a run
    #[arg(long)]
    pub seed: Option<u64>,
}
