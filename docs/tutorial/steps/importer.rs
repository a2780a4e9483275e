/// Imports the feed that has the name of the term's lease.
pub fn importer(term: Term, db: Database) -> Consumer<Database, Feed, Ledger> {
    let feed = Feed(term.name().to_string());
    Consumer::new(term.clone(), "ledger", feed, db, Ledger(term)).start_at_oldest()
}
