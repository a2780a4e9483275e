//! [`Driver`] and [`Subscription`] as trait objects, so that the store is compiled once, and not for each
//! driver.

use crate::{
    BoxFuture, Capabilities, Finding,
    driver::{
        Collection, Driver, DriverError, Event, Found, Key, Listed, Pages, Selection, Subscription, Swap,
        Swapped, Topic, head::Head, link::Limits,
    },
};
use std::{fmt, sync::Arc, time::Duration};

type DriverFuture<'a, T> = BoxFuture<'a, Result<T, DriverError>>;

/// A dyn-compatible version of [`Driver`], with boxed futures.
pub(super) trait DynDriver: Send + Sync + fmt::Debug {
    fn address(&self) -> &str;
    fn name(&self, key: &Key) -> String;
    fn limits(&self) -> Option<&Limits>;
    fn is_overdue<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, bool>;
    fn capabilities(&self) -> &Capabilities;
    fn time(&self) -> Option<u64>;
    fn max_skew(&self) -> Duration;
    fn time_since_loss(&self) -> Option<Duration>;
    fn used_until<'a>(&'a self, keys: &'a [Key]) -> DriverFuture<'a, Vec<Option<u64>>>;
    fn get<'a>(&'a self, keys: &'a [Key]) -> BoxFuture<'a, Vec<Found>>;
    fn attachment<'a>(&'a self, key: &'a Key) -> DriverFuture<'a, Option<Arc<[u8]>>>;
    fn compare_and_swap<'a>(&'a self, swaps: &'a [Swap]) -> BoxFuture<'a, Vec<Result<Swapped, DriverError>>>;
    fn list<'a>(&'a self, collection: Collection, selection: Selection<'a>) -> DriverFuture<'a, Listed>;
    fn list_and_get<'a>(
        &'a self,
        collection: Collection,
        selection: Selection<'a>,
        key: &'a Key,
    ) -> BoxFuture<'a, (Result<Listed, DriverError>, Found)>;
    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a>;
    fn list_groups<'a>(
        &'a self,
        collection: Collection,
        groups: &'a [&'a str],
    ) -> DriverFuture<'a, Option<Listed>>;
    fn can_wake(&self) -> bool;
    fn head<'a>(&'a self, group: &'a str, nodes: usize) -> DriverFuture<'a, Head>;
    fn delete_and_wake<'a>(&'a self, leavers: &'a [(Key, usize)]) -> DriverFuture<'a, ()>;
    fn purge<'a>(&'a self, prefix: &'a str, before: u64) -> DriverFuture<'a, ()>;
    fn subscribe(&self) -> DriverFuture<'_, Box<dyn DynSubscription>>;
    fn diagnose(&self) -> DriverFuture<'_, Vec<Finding>>;
}

impl<D: Driver> DynDriver for D {
    fn address(&self) -> &str {
        Driver::address(self)
    }

    fn name(&self, key: &Key) -> String {
        Driver::name(self, key)
    }

    fn limits(&self) -> Option<&Limits> {
        Driver::limits(self)
    }

    fn is_overdue<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, bool> {
        Box::pin(Driver::is_overdue(self, key))
    }

    fn capabilities(&self) -> &Capabilities {
        Driver::capabilities(self)
    }

    fn time(&self) -> Option<u64> {
        Driver::time(self)
    }

    fn max_skew(&self) -> Duration {
        Driver::max_skew(self)
    }

    fn time_since_loss(&self) -> Option<Duration> {
        Driver::time_since_loss(self)
    }

    fn used_until<'a>(&'a self, keys: &'a [Key]) -> DriverFuture<'a, Vec<Option<u64>>> {
        Box::pin(Driver::used_until(self, keys))
    }

    fn get<'a>(&'a self, keys: &'a [Key]) -> BoxFuture<'a, Vec<Found>> {
        Box::pin(Driver::get(self, keys))
    }

    fn attachment<'a>(&'a self, key: &'a Key) -> DriverFuture<'a, Option<Arc<[u8]>>> {
        Box::pin(Driver::attachment(self, key))
    }

    fn compare_and_swap<'a>(&'a self, swaps: &'a [Swap]) -> BoxFuture<'a, Vec<Result<Swapped, DriverError>>> {
        Box::pin(Driver::compare_and_swap(self, swaps))
    }

    fn list<'a>(&'a self, collection: Collection, selection: Selection<'a>) -> DriverFuture<'a, Listed> {
        Box::pin(Driver::list(self, collection, selection))
    }

    fn list_and_get<'a>(
        &'a self,
        collection: Collection,
        selection: Selection<'a>,
        key: &'a Key,
    ) -> BoxFuture<'a, (Result<Listed, DriverError>, Found)> {
        Box::pin(Driver::list_and_get(self, collection, selection, key))
    }

    fn pages<'a>(&'a self, collection: Collection, prefix: &'a str) -> Pages<'a> {
        Driver::pages(self, collection, prefix)
    }

    fn list_groups<'a>(
        &'a self,
        collection: Collection,
        groups: &'a [&'a str],
    ) -> DriverFuture<'a, Option<Listed>> {
        Box::pin(Driver::list_groups(self, collection, groups))
    }

    fn can_wake(&self) -> bool {
        Driver::can_wake(self)
    }

    fn head<'a>(&'a self, group: &'a str, nodes: usize) -> DriverFuture<'a, Head> {
        Box::pin(Driver::head(self, group, nodes))
    }

    fn delete_and_wake<'a>(&'a self, leavers: &'a [(Key, usize)]) -> DriverFuture<'a, ()> {
        Box::pin(Driver::delete_and_wake(self, leavers))
    }

    fn purge<'a>(&'a self, prefix: &'a str, before: u64) -> DriverFuture<'a, ()> {
        Box::pin(Driver::purge(self, prefix, before))
    }

    fn subscribe(&self) -> DriverFuture<'_, Box<dyn DynSubscription>> {
        Box::pin(async { Ok(Box::new(Driver::subscribe(self).await?) as Box<dyn DynSubscription>) })
    }

    fn diagnose(&self) -> DriverFuture<'_, Vec<Finding>> {
        Box::pin(Driver::diagnose(self))
    }
}

/// A dyn-compatible version of [`Subscription`], with boxed futures.
pub(super) trait DynSubscription: Send {
    fn update<'a>(&'a mut self, add: &'a [Topic], remove: &'a [Topic]) -> DriverFuture<'a, ()>;
    fn next(&mut self) -> DriverFuture<'_, Event>;
    fn check(&mut self) -> DriverFuture<'_, ()>;
    fn polls_leases(&self) -> bool;
}

impl<S: Subscription> DynSubscription for S {
    fn update<'a>(&'a mut self, add: &'a [Topic], remove: &'a [Topic]) -> DriverFuture<'a, ()> {
        Box::pin(Subscription::update(self, add, remove))
    }

    fn next(&mut self) -> DriverFuture<'_, Event> {
        Box::pin(Subscription::next(self))
    }

    fn check(&mut self) -> DriverFuture<'_, ()> {
        Box::pin(Subscription::check(self))
    }

    fn polls_leases(&self) -> bool {
        Subscription::polls_leases(self)
    }
}
