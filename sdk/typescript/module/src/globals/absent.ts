// Globals that a module cannot have. Their errors say what to use instead.

const refuse = (name: string, advice: string) => (): never => {
  throw new Error(`a module has no ${name}(): ${advice}`);
};

const useTimers = "declare a timer with timer() or timers()";

function isInCall(): boolean {
  try {
    __balsa.now();
    return true;
  } catch {
    return false;
  }
}

// Validators such as zod take any exception for an invalid address, so a rejection fails the call
// even if the error is caught. Top-level code may catch it, since polyfills probe in this way.
function URL(): never {
  const error = new Error("a module has no URL: set globalThis.URL to one from npm");
  if (isInCall()) void Promise.reject(error);
  throw error;
}

export const absent = {
  URL: Object.assign(URL, { canParse: URL, parse: URL }),
  fetch: refuse("fetch", "send an effect to a target(), and take its answer in a handler()"),
  queueMicrotask: refuse("queueMicrotask", "its methods are synchronous"),
  setInterval: refuse("setInterval", useTimers),
  setTimeout: refuse("setTimeout", useTimers),
};
