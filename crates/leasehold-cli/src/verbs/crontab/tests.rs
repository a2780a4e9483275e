//! Property tests on random crontabs.

use super::{Reader, Severity, sources::Source};
use crate::cli::Crontab;
use clap::{Args, Command, FromArgMatches};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

const STARTS: &str = "0 2 * * * ,*/5 * * * MON-FRI ,~ 1~5 * * * ,0 2 * * * * * ,@daily ,@every 90s ,@daily root ,@daily root ,-,\
    A=,CRON_TZ=,#,# 0 1 * * * ,# leasehold: ,# leasehold: --defaults ,# leashold ,";
const PIECES: &str = " , , ,\t,\x0c,\u{a0},echo,test,root,/bin/true,café,日本,😀,İ,\u{feff},;,&&,||,&,|,>,&>,(,),$(,${,},`,',\",$',\\,\
    %,#,=,:,@,*,~,-,/,7,--label-output,--attempts,redis://a:,password=";

type ByLine<T> = Vec<(usize, T)>;

/// Returns the jobs, and the line and severity of each problem.
fn read(crontab: &Crontab, text: &str) -> (ByLine<super::Definition>, ByLine<Severity>) {
    let mut reader = Reader::new(crontab).unwrap();
    reader.read(&Source {
        path: "jobs".into(),
        bytes: text.into(),
        changed_at: crate::verbs::timetable::now(),
    });
    assert!(reader.problems.iter().all(|problem| &*problem.file == "jobs" && !problem.text.is_empty()));
    let problems = reader.problems.iter().map(|problem| (problem.line, problem.severity)).collect();
    (reader.jobs.into_iter().map(|job| (job.line, job.definition)).collect(), problems)
}

#[test]
fn each_line_is_read_or_named_however_the_file_was_saved() {
    let [starts, pieces] = [STARTS, PIECES].map(|list| Vec::from_iter(list.split(',')));
    let (mut all_jobs, mut all_problems) = (0, 0);
    for seed in 0..100 {
        let arguments = ["crontab", "jobs", "--check", "--system"].into_iter().take(3 + seed % 2);
        let matches = Crontab::augment_args(Command::new("crontab")).get_matches_from(arguments);
        let crontab = Crontab::from_arg_matches(&matches).unwrap();
        let mut random = StdRng::seed_from_u64(seed as u64);
        let lines = [(); 20].map(|()| {
            let (start, length) = (*starts.choose(&mut random).unwrap(), random.random_range(0..8));
            (0..length).fold(start.to_owned(), |line, _| line + *pieces.choose(&mut random).unwrap())
        });
        let text = format!("\n{}", lines.join("\n"));
        let plain = read(&crontab, &text);
        let (jobs, problems) = &plain;
        assert!(problems.iter().all(|(line, _)| (2..=21).contains(line)), "{text}");
        for (number, line) in
            (2..).zip(&lines).filter(|(_, line)| line.starts_with("@daily") && !line.contains('='))
        {
            let is_job = jobs.iter().any(|(line, _)| *line == number);
            assert_ne!(is_job, problems.contains(&(number, Severity::Error)), "{line} in {text}");
        }
        for saved in
            [text.replace('\n', "\r\n"), format!("\u{feff}{text}"), text.replace('\n', " \t\n") + " \n"]
        {
            assert!(read(&crontab, &saved) == plain, "{saved:?}");
        }
        (all_jobs, all_problems) = (all_jobs + jobs.len(), all_problems + problems.len());
    }
    assert!(all_jobs > 300 && all_problems > 300, "{all_jobs} jobs, {all_problems} problems");
}
