/** The user's selection in a node whose children are replaced. It is kept by its position in the node's text. */

/** A node, and an offset in it. */
type Point = [Node, number];

/** Returns a function that selects the same characters again, after the container has got new children. */
export function saveSelection(container: HTMLElement): () => void {
  // Chromium reports a selection inside a shadow tree only to its root.
  const root = container.getRootNode() as Partial<Document>;
  const selection = root.getSelection?.() ?? container.ownerDocument.getSelection();
  if (!selection?.anchorNode || !selection.focusNode) {
    return () => {};
  }
  const points: Point[] = [
    [selection.anchorNode, selection.anchorOffset],
    [selection.focusNode, selection.focusOffset],
  ];
  const positions = points.map((point) => findPosition(container, point));
  return () => {
    // Otherwise nothing is selected, or both ends are outside.
    if (positions[0] !== positions[1]) {
      const [anchor, focus] = points.map((point, index) => {
        const position = positions[index];
        return position === undefined ? point : findPoint(container, position);
      }) as [Point, Point];
      selection.setBaseAndExtent(...anchor, ...focus);
    }
  };
}

/** Returns the number of the container's characters before a point, if the point is inside it. */
function findPosition(container: HTMLElement, [node, offset]: Point): number | undefined {
  if (!container.contains(node)) {
    return undefined;
  }
  const range = container.ownerDocument.createRange();
  range.setStart(container, 0);
  range.setEnd(node, offset);
  return range.toString().length;
}

function findPoint(container: HTMLElement, position: number): Point {
  const walker = container.ownerDocument.createTreeWalker(container, NodeFilter.SHOW_TEXT);
  let leftCount = position;
  while (walker.nextNode()) {
    const { length } = walker.currentNode as Text;
    if (leftCount <= length) {
      return [walker.currentNode, leftCount];
    }
    leftCount -= length;
  }
  return [container, container.childNodes.length];
}
