//! The first page: groups, kinds, schedules and leases.

use super::{Query, groups, kinds, leases, schedules};
use crate::verbs::ui::{Console, html::Page, listing::Listing};
use maud::html;
use std::sync::Arc;

pub(in crate::verbs::ui) async fn page(console: &Arc<Console>, query: &Query) -> Page {
    let (mut page, sources, prefix) = (Page::new("Overview", ""), &console.sources, query.text("prefix"));
    let (listing, ledgers, backlogs) = tokio::join!(
        sources.read_store(|store| Listing::read(console, store, prefix)),
        sources.read_store(|store| async move { Ok(store.ledgers(prefix).await?) }),
        sources.read_database(|admin| kinds::read_all(admin, prefix)),
    );
    page.add(html! {
        form role="search" action="/" {
            label { "Names that begin with " input name="prefix" value=(prefix); }
            button { "Filter" }
        }
        @if !prefix.is_empty() { p { "Other names are left out. " a href="/" { "Show all" } } }
    });
    page.add_section("Groups", &listing, |listing| groups::summary(listing, &console.palette));
    page.add_section("Kinds", &backlogs, kinds::summary);
    if sources.store.is_some() {
        page.add_section("Schedules", &ledgers, |ledgers| schedules::summary(ledgers));
        page.add_section("Leases", &listing, leases::summary);
    }
    page
}
