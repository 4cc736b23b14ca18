/** HEIC and AVIF: overwrites the items with EXIF and XMP in place. The box `meta` stays, because it describes the picture. */
import { type Bytes, check, type FileWindow, joinBytes, readNumber, readText, writeText } from "../bytes.js";
import type { Findings, Parser } from "../findings.js";
import { type Box, blankBox, type Range, readBoxes } from "./boxes.js";
import { readOrientation, writeOrientation } from "./exif.js";
import { cleanBox } from "./mp4.js";

const TABLE_LIMIT_BYTES = 1024 * 1024;
/** A photo of 200 megapixels has 800 tiles. */
const RANGES_LIMIT_COUNT = 4096;
const EMPTY_XMP = '<x:xmpmeta xmlns:x="adobe:ns:meta/"/>';
const SPACE = 0x20;
const IN_FILE = 0;
const IN_IDAT = 1;

type MetadataKind = "exif" | "xmp";

/** A part of an item's bytes. */
interface Extent extends Range {
  itemId: number;
}

export const parseHeif: Parser = async (file, findings) => {
  const boxes = await listBoxes(file, 0, file.size);
  const meta = boxes.find(({ type }) => type === "meta");
  const tables = meta ? await listBoxes(file, meta.bodyStart + 4, meta.end) : [];
  const [iinf, iloc, idat] = ["iinf", "iloc", "idat"].map((name) => tables.find(({ type }) => type === name));
  check(iinf && iloc);
  const extents = readExtents(await readBody(file, iloc), idat, file.size);
  const stores = [...boxes.filter(({ type }) => type === "mdat"), ...(idat ? [idat] : [])];
  for (const [itemId, kind] of await findMetadataItems(file, iinf)) {
    const own = extents.filter((each) => each.itemId === itemId);
    for (const extent of own) {
      // Bytes that also belong to a table or another item must stay.
      check(stores.some(({ bodyStart, end }) => bodyStart <= extent.start && extent.end <= end));
      check(!extents.some((other) => other !== extent && overlaps(other, extent)));
    }
    await blankItem(file, findings, kind, own);
  }
  for (const box of boxes) {
    if (box.type === "moov") {
      findings.isAnimated = true;
      await cleanBox(file, findings, box);
    } else if (!["ftyp", "meta", "mdat"].includes(box.type)) {
      // Such as the video of a motion photo.
      check(!extents.some((extent) => overlaps(extent, box)));
      blankBox(findings, box);
    }
  }
};

function overlaps(one: Range, other: Range): boolean {
  return one.start < other.end && other.start < one.end;
}

async function listBoxes(file: FileWindow, start: number, end: number): Promise<Box[]> {
  const boxes: Box[] = [];
  for await (const box of readBoxes(file, start, end)) {
    check(boxes.push(box) <= RANGES_LIMIT_COUNT);
  }
  return boxes;
}

function readBody(file: FileWindow, { bodyStart, end }: Box): Promise<Bytes> {
  check(end - bodyStart <= TABLE_LIMIT_BYTES);
  return file.read(bodyStart, end - bodyStart);
}

async function findMetadataItems(file: FileWindow, iinf: Box): Promise<Map<number, MetadataKind>> {
  const items = new Map<number, MetadataKind>();
  const [version] = await file.read(iinf.bodyStart, 1);
  for (const entry of await listBoxes(file, iinf.bodyStart + (version === 0 ? 6 : 8), iinf.end)) {
    const body = await readBody(file, entry);
    check(body[0] === 2 || body[0] === 3);
    const idBytes = body[0] === 2 ? 2 : 4;
    const type = readText(body, 6 + idBytes, 4);
    if (type === "Exif" || type === "mime") {
      check(type === "Exif" || readText(body).includes("application/rdf+xml"));
      items.set(readNumber(body, 4, idBytes), type === "Exif" ? "exif" : "xmp");
    }
  }
  return items;
}

/** Reads the table `iloc`, which states the widths of its own fields. */
function readExtents(table: Bytes, idat: Box | undefined, fileBytes: number): Extent[] {
  let position = 0;
  const take = (length: number) => {
    position += length;
    return readNumber(table, position - length, length);
  };
  const version = take(4) >>> 24;
  const widths = take(2);
  const idBytes = version < 2 ? 2 : 4;
  const extents: Extent[] = [];
  for (let itemsCount = take(idBytes); itemsCount > 0; itemsCount--) {
    const itemId = take(idBytes);
    const method = version > 0 ? take(2) & 15 : IN_FILE;
    const isInOtherFile = take(2) !== 0;
    check(!isInOtherFile && (method === IN_FILE || (method === IN_IDAT && idat)));
    const store = method === IN_IDAT && idat ? idat : { bodyStart: 0, end: fileBytes };
    const base = store.bodyStart + take((widths >> 4) & 15);
    for (let extentsCount = take(2); extentsCount > 0; extentsCount--) {
      take(version > 0 ? widths & 15 : 0);
      const start = base + take(widths >> 12);
      const length = take((widths >> 8) & 15);
      check(extents.push({ itemId, start, end: length ? start + length : store.end }) <= RANGES_LIMIT_COUNT);
    }
  }
  return extents;
}

/** Writes valid, empty metadata, because some decoders refuse a picture whose metadata they cannot parse. */
async function blankItem(file: FileWindow, findings: Findings, kind: MetadataKind, extents: Extent[]): Promise<void> {
  const [first] = extents;
  check(first);
  let content = writeText(EMPTY_XMP);
  if (kind === "exif") {
    // The item begins with the number of bytes before the TIFF header.
    const old = await file.read(first.start, Math.min(first.end - first.start, TABLE_LIMIT_BYTES));
    const tiffStart = 4 + readNumber(old, 0, 4);
    const prefix = tiffStart === 10 ? old.slice(0, tiffStart) : new Uint8Array(4);
    content = joinBytes(prefix, writeOrientation(readOrientation(old.subarray(tiffStart))));
  }
  for (const { start, end } of extents) {
    const part = content.slice(0, end - start);
    findings.replace(start, end, part, { length: end - start - part.length, byte: kind === "xmp" ? SPACE : 0 });
    content = content.slice(end - start);
  }
}
