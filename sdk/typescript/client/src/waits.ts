import type { DescMethod } from "@bufbuild/protobuf";
import { BinaryReader } from "@bufbuild/protobuf/wire";
import { fields } from "./errors.ts";

/** The numbers of the option `(balsa_v1.method).wait`. */
const METHOD_OPTION = 6000001;
const WAIT = 4;

/** Whether this is a command that waits, perhaps for a later one. */
export function waits({ proto }: DescMethod): boolean {
  const options = proto.options?.$unknown?.filter(({ no }) => no === METHOD_OPTION) ?? [];
  return options.some(({ data }) => fields(new BinaryReader(data).bytes(), WAIT).length > 0);
}
