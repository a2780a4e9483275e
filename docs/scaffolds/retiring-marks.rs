use leasehold::{BoxError, Node, schedule::{AtLeastOnce, Schedule, ScheduleError}};
use leasehold_fence::{Retirement, postgres};
use std::{sync::Arc, time::Duration};
use tokio::sync::Mutex;
use tokio_postgres::Client;
// The example goes here.
