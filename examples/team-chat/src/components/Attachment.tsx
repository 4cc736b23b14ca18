import { FileText } from "lucide-react";
import { useState } from "react";
import type { Message } from "wukong-im-client";
import { formatSize, toSafeName } from "../format";

/** The back end still serves the files that it stored before Wukong did. */
const OLD_FILE = /^\/files\/[0-9a-f]{32}$/;
const PICTURE_LIMIT_PX = { width: 400, height: 240 };

export function Attachment({ message: { image, file, state } }: { message: Message }) {
  const [brokenUrl, setBrokenUrl] = useState("");
  const attachment = image ?? file;
  if (!attachment) {
    return null;
  }
  const { url, size, isStored } = attachment;
  const name = toSafeName(attachment.name);
  // The sender chooses the address, and another site would see who reads the message. The local address of an upload
  // gets no link either, because an HTML file would run there as this app.
  const href = url && (isStored || OLD_FILE.test(url)) ? url : undefined;
  // A private file has no URL until its key arrives, and then one with a query.
  const isWaiting = attachment.keyState === "loading";
  const downloadHref = href && isStored ? `${href}${href.includes("?") ? "&" : "?"}download` : href;

  if (image && (isWaiting || ((href || state !== "sent") && url !== brokenUrl))) {
    // With its size set, the list does not move when the picture has loaded.
    const scale = Math.min(1, PICTURE_LIMIT_PX.width / image.width, PICTURE_LIMIT_PX.height / image.height);
    return (
      <a className="picture" href={href} target="_blank" rel="noreferrer">
        <img
          src={url || undefined}
          alt={name || "Picture"}
          width={image.width * scale || undefined}
          height={image.height * scale || undefined}
          loading="lazy"
          onError={() => setBrokenUrl(url)}
        />
      </a>
    );
  }
  return (
    <a className="file" href={downloadHref} target="_blank" rel="noreferrer">
      <FileText />
      <b className="name">{name || "File"}</b>
      <small>{formatSize(size)}</small>
    </a>
  );
}
