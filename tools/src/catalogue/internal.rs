//! The errors E5xxx, which report bugs in Quorate and failed benchmarks.

use super::entries;

entries! {
    RUN_FAILED { code: "E5001", title: "the benchmark failed", exit: Failed,
        fix: ["read the cause and run it again; if it fails again, run quorate doctor"],
        explanation: "The benchmark could not run to its end, for example because no leader was elected, a node did not \
            answer in time, or no ports were free. Nothing was measured, so no result is printed." }
    INVARIANT_BROKEN { code: "E5002", title: "Quorate has a bug: an internal check failed", exit: Failed,
        fix: ["please report it, with the lines above and the version (quorate --version)"],
        explanation: "An assertion about Quorate's own state failed, so the process stops before it acts on a wrong assumption. \
            Acknowledged transfers are in the logs of a quorum. This is always a bug in Quorate, never a mistake in its \
            use." }
    CHILD_DIED { code: "E5003", title: "a node of the benchmark ended by itself", exit: Failed,
        fix: ["read its last lines, printed above; quorate doctor often names the cause"],
        explanation: "The benchmark runs its replicas as processes. One of them exited before the benchmark stopped it, so \
            the run is not valid and no result is printed." }
    PROOF_FAILED { code: "E5004", title: "the benchmark's check of the result failed", exit: Failed,
        fix: ["please report it, with the report and the seed; the same seed offers the same load again"],
        explanation: "After the load the benchmark checks that every acknowledged transfer is on every replica exactly once, that \
            no money was created or lost, and that all replicas have the same digest. One of these checks failed. A fast \
            run with a wrong result is a failed run." }
    RUN_INTERRUPTED { code: "E5005", title: "the benchmark was stopped", exit: Failed,
        fix: ["run the benchmark again when you need a result"],
        explanation: "The benchmark received SIGINT or SIGTERM. It stops its replicas and removes their folder before it \
            exits, and prints no result. A second signal ends it at once, and leaves the replicas and the folder behind." }
}
