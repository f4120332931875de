// The real clock and timers. An application's tests may replace the global ones, and a call must still time out.

import timers from "node:timers";

const { setTimeout, clearTimeout } = timers;

/** Returns milliseconds that never go back. Libraries of fake timers replace `performance.now`, but not this. */
export function now(): number {
  return process.uptime() * 1000;
}

/** Calls `action` after some milliseconds, and returns a function that cancels that. */
export function after(ms: number, action: () => void): () => void {
  const timer = setTimeout(action, Math.max(1, ms));
  return () => clearTimeout(timer);
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => after(ms, resolve));
}
