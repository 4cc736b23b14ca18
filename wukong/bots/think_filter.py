"""Filter for the reasoning that some models write into their text, between <think> and </think>."""

_OPEN, _CLOSE = "<think>", "</think>"
_HELD_LIMIT_CHARS = 1_000


class ThinkFilter:
    """Removes a leading <think>…</think>, and the white space around it, from a text that arrives in chunks."""

    def __init__(self) -> None:
        # The opening tag has come, and the closing one has not.
        self.is_thinking = False
        self._has_thought = self._has_text = False
        # What may be the beginning of a tag.
        self._held = ""

    def feed(self, text: str) -> str:
        """Return the part of the answer that this chunk reveals."""
        if self._has_text:
            return text
        text, self._held = self._held + text, ""
        if not self.is_thinking and not self._has_thought:
            start = text.lstrip()
            if start.startswith(_OPEN):
                self.is_thinking = True
            elif _OPEN.startswith(start) and len(text) < _HELD_LIMIT_CHARS:
                self._held = text
                return ""
        if self.is_thinking:
            reasoning, tag, text = text.partition(_CLOSE)
            if not tag:
                self._held = reasoning[-len(_CLOSE) :]
                return ""
            self.is_thinking, self._has_thought = False, True
        if self._has_thought:
            text = text.lstrip()
        self._has_text = bool(text)
        return text

    def flush(self) -> str:
        """Return the text that was held back because a tag could begin with it."""
        if self.is_thinking:
            return ""
        held, self._held = self._held, ""
        return held
