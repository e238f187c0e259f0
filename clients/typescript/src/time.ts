/**
 * A time in a result. Liana stores microseconds but a Date holds milliseconds, so the remainder is a property. The
 * client sends it back if you pass this Date as an argument. A copy, such as `new Date(time)` or JSON, loses it.
 */
export interface PreciseDate extends Date {
  /** The microseconds after `getTime()`, from 1 to 999. It is absent for a whole millisecond. */
  readonly microseconds?: number;
}

/** Converts microseconds since the Unix epoch to a Date without rounding them. */
export function toDate(micros: bigint): PreciseDate {
  const remainder = ((micros % 1000n) + 1000n) % 1000n; // A time before 1970 is negative.
  const date: Date & { microseconds?: number } = new Date(Number((micros - remainder) / 1000n));
  if (remainder > 0n) date.microseconds = Number(remainder);
  return date;
}

/** Returns the exact microseconds since the Unix epoch. It throws a RangeError if the Date is invalid. */
export function toMicros(date: PreciseDate): bigint {
  return BigInt(date.getTime()) * 1000n + BigInt(date.microseconds ?? 0);
}
