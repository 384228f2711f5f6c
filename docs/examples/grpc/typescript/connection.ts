// The channel options and retries that the examples share.
import { setTimeout as sleep } from "node:timers/promises";
import { type ServiceError, status } from "@grpc/grpc-js";

export const OPTIONS = {
  // Without keepalive, a stream waits forever for a broker that has stopped responding.
  "grpc.keepalive_time_ms": 10_000,
  "grpc.keepalive_timeout_ms": 10_000,
  // Records arrive decompressed, and can exceed the default of 4 MiB.
  "grpc.max_receive_message_length": 128 << 20,
};
const RETRIED = [status.UNAVAILABLE, status.ABORTED, status.RESOURCE_EXHAUSTED, status.DEADLINE_EXCEEDED];
// A status without details comes from gRPC or a proxy. There, RESOURCE_EXHAUSTED means the receive limit, which is permanent.
const RETRIED_WITHOUT_DETAILS = [status.UNAVAILABLE, status.INTERNAL, status.CANCELLED, status.UNKNOWN, status.DEADLINE_EXCEEDED];
const ATTEMPTS = 120;

export function isTransient(error: unknown): boolean {
  const { code, metadata } = error as ServiceError;
  return (metadata?.get("grpc-status-details-bin").length ? RETRIED : RETRIED_WITHOUT_DETAILS).includes(code);
}

export async function retry(call: () => Promise<void>): Promise<void> {
  for (let failures = 1; ; failures++) {
    const started = performance.now();
    try {
      return await call();
    } catch (error) {
      // A stream that lasted for minutes was working, so the count starts again.
      if (performance.now() - started > 120_000) failures = 1;
      if (!isTransient(error) || failures === ATTEMPTS) throw error;
      console.error(`again, after ${error}`);
      await sleep(Math.min(100 * failures, 1000));
    }
  }
}
