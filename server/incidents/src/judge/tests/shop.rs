//! Seeded traces of a small system with faults.
//!
//! nginx, which has only an access log, is a proxy for `api`, which calls `stock` and PostgreSQL. `stock` calls Redis,
//! `mailer` takes jobs from `api`, and `cron` runs once a minute.
use super::Random;
use super::recording::{Recording, record};
use crate::judge::figures::Micros;
use crate::judge::sample::{Role, Span};
use crate::judge::system::{Operation, Source};
use metlog_model::time::{MINUTE, SECOND};

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Fault {
    /// This share of the requests to the named service or dependency fails.
    Fails(&'static str, f64),
    /// This share of the requests takes 600 ms longer.
    Slow(&'static str, f64),
    Dead(&'static str),
    /// All calls from and to the named service take 200 ms longer.
    SlowNetwork(&'static str),
    /// The service's own work takes 2 s longer, and each of its calls takes 60 ms longer.
    LacksCpu(&'static str),
    /// The named callee is called 20 times for each request.
    Repeated(&'static str),
}

#[derive(Clone)]
pub(super) struct Shop {
    random: Random,
    pub(super) recording: Recording,
    faults: Vec<Fault>,
    spans: u64,
}

impl Shop {
    pub(super) fn new(seed: u64) -> Shop {
        let mut recording = Recording::default();
        recording.call("stock");
        recording.system.peers[0].services.insert("stock".to_owned());
        Shop { random: Random(seed), recording, faults: Vec::new(), spans: 0 }
    }

    pub(super) fn now(&self) -> Micros {
        self.recording.system.observed.end
    }

    /// Returns a copy of the shop that has run for a further `time` with these faults.
    pub(super) fn after(&self, time: Micros, faults: &[Fault]) -> Shop {
        let mut shop = Shop { faults: faults.to_vec(), ..self.clone() };
        let end = self.now() + time;
        let mut at = self.now() + shop.random.pause(1.5);
        while at < end {
            let root = shop.trace("api", at);
            let nginx = shop.recording.system.services.entry("nginx".to_owned()).or_default();
            nginx.source = Source::AccessLog;
            record(nginx.requests.entry(Operation::default()).or_default(), at, root.ms + 8.0, root.has_failed);
            at += shop.random.pause(1.5);
        }
        for at in (5 * SECOND..end).step_by(MINUTE as usize).filter(|at| *at >= self.now()) {
            shop.trace("cron", at);
        }
        shop.recording.system.observed.end = end;
        shop
    }

    fn trace(&mut self, service: &'static str, at: Micros) -> Span {
        let mut trace = Vec::new();
        let root = self.serve(service, &Span { start: at, ..Span::default() }, &mut trace);
        self.recording.add(trace);
        root
    }

    /// Returns a span that begins after everything that the parent has done so far.
    fn span(&mut self, service: &str, parent: &Span, role: Role) -> Span {
        self.spans += 1;
        let start = parent.start + (parent.ms * 1e3) as Micros;
        Span {
            id: self.spans.to_string(),
            parent: parent.id.clone(),
            service: service.to_owned(),
            role,
            start,
            ..Span::default()
        }
    }

    fn serve(&mut self, name: &'static str, parent: &Span, trace: &mut Vec<Span>) -> Span {
        let mut own = self.span(name, parent, if name == "mailer" { Role::Job } else { Role::Request });
        if self.faults.contains(&Fault::Dead(name)) {
            return Span { has_failed: true, ms: 1.0, ..own };
        }
        own.has_failed = self.random.chance(0.001);
        own.ms = self.random.ms(8.0, 0.5);
        for fault in &self.faults {
            match *fault {
                Fault::Fails(faulty, share) if faulty == name => own.has_failed |= self.random.chance(share),
                Fault::Slow(faulty, share) if faulty == name && self.random.chance(share) => own.ms += 600.0,
                Fault::LacksCpu(faulty) if faulty == name => own.ms += 2_000.0,
                _ => (),
            }
        }
        let callees: &[&str] = match name {
            "api" => &["PostgreSQL", "stock"],
            "stock" => &["Redis"],
            "PostgreSQL" | "Redis" => return own,
            _ => &[],
        };
        for callee in callees {
            for _ in 0..if self.faults.contains(&Fault::Repeated(callee)) { 20 } else { 1 } {
                self.call(&mut own, callee, trace);
            }
        }
        if name == "api" && self.random.chance(0.5) {
            self.serve("mailer", &own, trace);
        }
        trace.push(own.clone());
        own
    }

    fn call(&mut self, request: &mut Span, callee: &'static str, trace: &mut Vec<Span>) {
        let role = self.recording.call(callee);
        let mut call = self.span(&request.service, request, role);
        let answer = self.serve(callee, &call, trace);
        let delay = |fault: &Fault| match *fault {
            Fault::SlowNetwork(faulty) if faulty == callee || faulty == request.service => 200.0,
            Fault::LacksCpu(faulty) if faulty == request.service => 60.0,
            _ => 0.0,
        };
        call.ms = answer.ms + self.faults.iter().map(delay).sum::<f64>();
        // Repeated calls should only add time, and not multiply the stray errors.
        call.has_failed = answer.has_failed && !self.faults.contains(&Fault::Repeated(callee));
        request.ms += call.ms;
        request.has_failed |= call.has_failed;
        trace.push(call);
    }
}
