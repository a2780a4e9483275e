pub fn importer(term: Term, db: Database) -> Consumer<Database, Feed, Ledger> {
    let feed = Feed(term.name().to_string());
    Consumer::new(term.clone(), term.replica().to_string(), feed, db, Ledger(term)).start_at_oldest()
}
