//! Checks shared listings against a simple model, with random requests, deliveries and deaths of queries.
use super::*;
use futures::FutureExt;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// The model's record of a query that was told to list. The record's index in the log serves as both the listing's text
/// and the digest.
struct Logged {
    request: Request,
    started: Instant,
    ticket: u64,
    /// `None` once the query has ended.
    session: Option<Arc<ListingSession>>,
    has_succeeded: Option<bool>,
    earlier_digest: Option<Key>,
}

struct Asker {
    request: Request,
    arrived: Instant,
    session: Arc<ListingSession>,
    answer: BoxFuture<'static, Answer>,
    /// The index in the log of the attempt that the query waits for.
    awaited: Option<usize>,
}

/// Returns the answer that the model expects now, with 0 as the ticket, or `None` if the request must wait for another
/// query's listing.
fn expected(log: &[Logged], asker: &mut Asker) -> Option<Answer> {
    let Limits { wait, reuse, pause } = asker.request.subject.limits();
    let is_abandoned = |at: usize| log[at].session.is_none() && log[at].has_succeeded.is_none();
    let is_usable = |at: usize| match log[at].has_succeeded {
        Some(false) => log[at].started.elapsed() < pause,
        _ => !is_abandoned(at) && log[at].request == asker.request && log[at].started.elapsed() < reuse,
    };
    let latest = log.iter().rposition(|logged| logged.request.subject == asker.request.subject);
    asker.awaited = asker.awaited.filter(|at| !is_abandoned(*at)).or(latest.filter(|at| is_usable(*at)));
    let Some(at) = asker.awaited else {
        let digest = |at: usize| log[at].has_succeeded.unwrap_or(false).then_some([at as u8; 32]);
        return Some(Answer::List {
            ticket: 0,
            earlier_digest: latest.and_then(|at| digest(at).or(log[at].earlier_digest)),
        });
    };
    match log[at].has_succeeded {
        Some(true) => Some(Answer::Ready { json: at.to_string().into(), age: asker.arrived - log[at].started }),
        None if log[at].started.elapsed() < wait => None,
        _ => Some(Answer::Unavailable),
    }
}

/// Checks the server's answer against the model's. Returns true if the request is still waiting.
fn check(log: &mut Vec<Logged>, asker: &mut Asker, seed: u64) -> bool {
    let expected = expected(log, asker);
    let mut answer = tokio::task::coop::unconstrained(&mut asker.answer).now_or_never();
    if let Some(Answer::List { ticket, earlier_digest }) = &mut answer {
        log.push(Logged {
            request: asker.request,
            started: Instant::now(),
            ticket: std::mem::take(ticket),
            session: Some(Arc::clone(&asker.session)),
            has_succeeded: None,
            earlier_digest: *earlier_digest,
        });
    }
    assert_eq!(answer, expected, "seed {seed}");
    answer.is_none()
}

#[tokio::test(start_paused = true)]
async fn random_queries_get_the_answers_of_a_plain_model() {
    let subjects = [Subject::Recent(0), Subject::Recent(1), Subject::InRound([0; 32]), Subject::InRound([1; 32])];
    for seed in 0..300 {
        let mut random = StdRng::seed_from_u64(seed);
        let recent = SharedListings::default();
        let round = SharedListings::default();
        let mut log: Vec<Logged> = Vec::new();
        let mut askers: Vec<Asker> = Vec::new();
        for _ in 0..200 {
            let alive: Vec<usize> = (0..log.len()).filter(|at| log[*at].session.is_some()).collect();
            match (random.random_range(0..12), alive.choose(&mut random).copied()) {
                (0, Some(at)) => log[at].session = None,
                (1, Some(at)) if log[at].has_succeeded.is_none() => {
                    let json: Option<Arc<str>> = random.random_bool(0.9).then(|| at.to_string().into());
                    log[at].has_succeeded = Some(json.is_some());
                    let manifests_digest = json.is_some().then_some([at as u8; 32]);
                    let delivery = Delivery { ticket: log[at].ticket, json, manifests_digest };
                    log[at].session.as_ref().unwrap().deliver(delivery).await;
                }
                (2, _) if !askers.is_empty() => drop(askers.remove(random.random_range(0..askers.len()))),
                (3, _) => {
                    let millis = *[250, 250, 250, 500, 1_000, 4_000, 30_000].choose(&mut random).unwrap();
                    tokio::time::sleep(Duration::from_millis(millis)).await;
                }
                (4..8, _) => {
                    let subject = *subjects.choose(&mut random).unwrap();
                    let request = Request { subject, progress: random.random_bool(0.1).into() };
                    let session = Arc::new(ListingSession::new(recent.clone(), Some(round.clone())));
                    let asking = Arc::clone(&session);
                    let answer = async move { asking.ask(request).await }.boxed();
                    askers.push(Asker { request, arrived: Instant::now(), session, answer, awaited: None });
                }
                _ => (),
            }
            askers.retain_mut(|asker| check(&mut log, asker, seed));
        }
    }
}

#[tokio::test]
async fn listings_beyond_the_limit_are_not_shared() {
    let session = ListingSession::new(SharedListings::default(), Some(SharedListings::default()));
    for (number, is_shared) in [(0, true), (1, true), (2, false)] {
        let request = Request { subject: Subject::InRound([number; 32]), progress: 0 };
        let Answer::List { ticket, .. } = session.ask(request).await else { panic!("nobody has listed yet") };
        let json = Some("x".repeat(LISTING_BYTES_MAX).into());
        session.deliver(Delivery { ticket, json, manifests_digest: None }).await;
        assert_eq!(matches!(session.ask(request).await, Answer::Ready { .. }), is_shared);
    }
}
