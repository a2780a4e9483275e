pub fn importer(term: Term, db: Database) -> Consumer<Database, Feed, Ledger> {
    let feed = Feed(term.replica().to_string());
    Consumer::new(term.clone(), "ledger", feed, db, Ledger(term)).start_at_oldest()
}
