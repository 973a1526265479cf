//! Runs the same schedule with and without a fault in one request. The other requests must have the same
//! outcomes.

use crate::{
    plan::{RequestPlan, ResponsePlan, Schedule, SigningPlan},
    run::RequestResult,
    run_checked, seeds,
};

#[test]
#[ignore = "long: tests/run has it"]
fn a_fault_in_one_request_does_not_change_the_result_of_another() {
    for seed in seeds(500) {
        let mut without = Schedule::isolated(seed);
        without.requests[0] = without.requests[0].plain();
        let faults = [
            RequestFault::Deadline,
            RequestFault::Dropped,
            RequestFault::TooLarge,
            RequestFault::SigningFails,
            RequestFault::NoResponse,
        ];
        let fault = faults[(seed % 5) as usize];
        let mut with = without.clone();
        with.requests[0] = fault.injected(with.requests[0], seed);
        let [without, with_fault] = [&without, &with].map(|schedule| {
            let outcome = run_checked(schedule, seed);
            let requests = outcome.requests.into_iter().map(|request| request.expect("a checked request"));
            let summaries = requests.map(|request| (summary(&request.result), request.ended - outcome.start));
            summaries.collect::<Vec<_>>()
        });
        assert_ne!(with_fault[0].0, "completed", "seed {seed}: {fault:?} has no effect");
        assert_eq!(
            without[1..],
            with_fault[1..],
            "seed {seed}, no spurious failure: {fault:?} changes another\n{with:#?}"
        );
    }
}

#[derive(Clone, Copy, Debug)]
enum RequestFault {
    Deadline,
    Dropped,
    TooLarge,
    SigningFails,
    NoResponse,
}

impl RequestFault {
    /// Injects the fault into `plan`.
    fn injected(self, plan: RequestPlan, seed: u64) -> RequestPlan {
        let (late, early) = (ResponsePlan::After(300), seed / 5 % 40);
        match self {
            Self::Deadline => RequestPlan { budget: Some(early), response: late, ..plan },
            Self::Dropped => RequestPlan { dropped: Some(early), response: late, ..plan },
            Self::TooLarge => RequestPlan { body: 5_000_000, ..plan },
            Self::SigningFails => RequestPlan { signing: SigningPlan::FailsAfter(early), ..plan },
            Self::NoResponse => {
                RequestPlan { budget: Some(early + 50), response: ResponsePlan::Never, ..plan }
            }
        }
    }
}

/// The result of a request, without the generation and the opaque, which may differ.
fn summary(result: &RequestResult) -> String {
    match result {
        RequestResult::Completed(_) => "completed".to_owned(),
        RequestResult::Written(_) => "written".to_owned(),
        RequestResult::Dropped => "dropped".to_owned(),
        RequestResult::Failed(error) => {
            format!("{} {} {}", error.code_id(), error.stage(), error.certainty())
        }
    }
}
