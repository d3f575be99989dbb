// Numbers as in en-US: with commas, and at most three digits after the point.

function grouped(digits: string): string {
  let text = digits.slice(0, digits.length % 3 || 3);
  for (let at = digits.length % 3 || 3; at < digits.length; at += 3) {
    text += `,${digits.slice(at, at + 3)}`;
  }
  return text;
}

export function formatNumber(value: number | bigint): string {
  if (value < 0 || Object.is(value, -0)) return `-${formatNumber(-value)}`;
  if (typeof value === "bigint") return grouped(String(value));
  if (!Number.isFinite(value)) return value > 0 ? "∞" : "NaN";

  // Unlike `toFixed`, this rounds the digits that the number is printed with: 1.0005 is 1.001.
  const [mantissa = "", exponent] = value.toExponential().split("e");
  const length = Math.max(Number(exponent) + 5, 0);
  const digits = mantissa.replace(".", "").padEnd(length, "0").slice(0, length);
  const thousandths = String((BigInt(digits) + 5n) / 10n).padStart(4, "0");
  const fraction = `.${thousandths.slice(-3)}`.replace(/\.?0*$/, "");
  return grouped(thousandths.slice(0, -3)) + fraction;
}
