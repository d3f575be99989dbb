// Which version of the warehouse this is. benchmarks/warehouse/versions.py lists them.

/** Each release adds one declaration to schema.ts. The script sets this number for each build. */
export const RELEASE = Number(0);

/** The script writes the name of a fault into these bytes of the built module. */
const MARK = "fault=..................";

export function hasFault(name: string): boolean {
  return MARK.startsWith(name, "fault=".length);
}
