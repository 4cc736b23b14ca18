/** The size at which the elements show a picture in a message. Its cover is cut to match. */

export const BUBBLE_MAX_PX = 280;
const BUBBLE_MIN_PX = 96;

export function fitBubble({ width, height }: { width: number; height: number }): { width: number; height: number } {
  const scale = Math.min(1, BUBBLE_MAX_PX / Math.max(width, height));
  const fit = (side: number) => Math.max(BUBBLE_MIN_PX, Math.round(side * scale));
  return { width: fit(width), height: fit(height) };
}
