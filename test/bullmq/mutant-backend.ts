/** A backend that breaks the guarantees that history.ts checks, each for one job. */
import type { BackendFactory } from "bullmq";

export function withBrokenGuarantees(factory: BackendFactory): BackendFactory {
  return (...args) => {
    const backend = factory(...args);
    const [addJob, addFlow] = [backend.addJob.bind(backend), backend.addFlow.bind(backend)];
    const moveToCompleted = backend.moveToCompleted.bind(backend);
    backend.addJob = async (job, id, ...rest) => {
      if (id === "plain1-2") throw new Error("the mutant rejects this job");
      return id === "plain1-1" ? id : addJob(job, id, ...rest);
    };
    // The root is added alone, without a reason to wait.
    backend.addFlow = async (entries) => {
      const { jobData, jobId } = entries[0]!;
      if (jobId !== "root-3") return addFlow(entries);
      await backend.forQueue("jobs").addJob(jobData, jobId);
      return entries.map((entry) => [null, entry.jobId]);
    };
    backend.moveToCompleted = async (job, ...rest) => {
      const outcome = await moveToCompleted(job, ...rest);
      if (job.id === "retried1-4" && job.attemptsMade === 1) await backend.retryFinishedJob(job, "completed");
      if (job.id!.startsWith("repeat:interval:") && (job.opts as { repeat: { count: number } }).repeat.count === 2)
        await addJob({ ...job.asJSON(), repeatJobKey: "interval" }, "second-occurrence");
      return outcome;
    };
    return backend;
  };
}
