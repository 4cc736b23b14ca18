"""Photo files that compress like those of a phone, and have a position. A page can import their generator itself."""

import base64
from pathlib import Path

from playwright.async_api import Browser

GENERATOR = Path(__file__).parents[1] / "scenarios/js/photos.mjs"
LATITUDE = bytes.fromhex("0000000c00000001 0000002200000001 0000ddd5000003e8")
"""These bytes are in each photo's EXIF data."""

_CREATE = """async ([source, options]) => {
    const { createPhoto } = await import(`data:text/javascript;base64,${source}`);
    const [file, reader] = [await createPhoto(options), new FileReader()];
    await new Promise((onload) => Object.assign(reader, { onload }).readAsDataURL(file));
    return [file.name, reader.result.split(",")[1]];
}"""


async def save_photos(
    browser: Browser, folder: Path, count: int = 1, size: tuple[int, int] = (4032, 3024)
) -> list[Path]:
    """Write different photos, which are the same in each run. One of the default size has about 3 MB."""
    source = base64.b64encode(GENERATOR.read_bytes()).decode()
    paths = []
    async with await browser.new_page() as page:
        for seed in range(1, count + 1):
            name, data = await page.evaluate(_CREATE, [source, {"seed": seed, "width": size[0], "height": size[1]}])
            paths.append(folder / name)
            paths[-1].write_bytes(base64.b64decode(data))
    return paths
