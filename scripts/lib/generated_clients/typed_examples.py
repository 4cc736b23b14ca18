"""Prints the example bodies of the API reference as TypeScript, so that the compiler checks them against the types."""

import json

from scripts.lib.api_docs import DOCUMENT_FILE
from wukong.api.docs.openapi import JSON


def main() -> None:
    document = json.loads(DOCUMENT_FILE.read_text("utf-8"))
    print('import type { operations } from "./wukong.js";')
    for methods in (document["paths"] | document["webhooks"]).values():
        for operation in methods.values():
            body = operation.get("requestBody", {}).get("content", {}).get(JSON, {})
            if "example" in body:
                name = operation["operationId"]
                body_type = f'NonNullable<operations["{name}"]["requestBody"]>["content"]["{JSON}"]'
                print(f"const {name}: {body_type} = {json.dumps(body['example'])};")


if __name__ == "__main__":
    main()
