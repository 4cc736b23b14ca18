"""The worker processes of a node, which serve clients, the routes of apps and webhooks. See docs/design/workers.md."""
