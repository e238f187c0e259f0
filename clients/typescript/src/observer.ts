/**
 * A hook for traces and metrics. The client calls it once per call, however many attempts that takes, in the caller's
 * asynchronous context. `method` is a name such as "liana.v1.Graph/AddEdge". Each page of an iterator is one call, and
 * so is a whole watch. An observer that throws causes a process warning, and does not affect the call.
 */
export type CallObserver = (method: string) => ObservedCall;

/** What an observer returns for one call. */
export interface ObservedCall {
  /** A W3C Trace Context `traceparent` of at most 128 ASCII characters. Every attempt sends it to the server. */
  readonly traceparent?: string | undefined;
  /** Called once when the call ends, with its error if it failed. */
  end(error?: Error): void;
}

/** Wraps an observer, so that a fault in it cannot fail a call or hide that a write was applied. */
export function guardObserver(observer: CallObserver): CallObserver {
  let warned = false;
  const warn = (problem: unknown) => {
    if (!warned) process.emitWarning(`the observer of a Liana client failed: ${String(problem)}`);
    warned = true;
  };

  return (method) => {
    try {
      const observed = observer(method);
      let { traceparent } = observed;
      if (traceparent && !/^[!-~]{1,128}$/.test(traceparent)) {
        warn("traceparent must be at most 128 printable ASCII characters");
        traceparent = undefined;
      }

      const end = (error?: Error) => {
        try {
          observed.end(error);
        } catch (problem) {
          warn(problem);
        }
      };
      return { traceparent, end };
    } catch (problem) {
      warn(problem);
      return { end() {} };
    }
  };
}

/** Runs a call and reports its end. */
export async function observe<T>(observed: ObservedCall, run: (traceparent?: string) => Promise<T>): Promise<T> {
  try {
    const result = await run(observed.traceparent);
    observed.end();
    return result;
  } catch (error) {
    observed.end(error as Error);
    throw error;
  }
}
