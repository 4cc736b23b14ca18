from django.contrib.auth.models import User
from django.core.management import BaseCommand, CommandError
from projects.chat import sync_project, sync_user
from projects.models import Deletion, Project


class Command(BaseCommand):
    help = "Repair Wukong's members, bans and tokens after an outage. The exit status is 0 only if all are synced."

    def handle(self, **options: object) -> str:
        results = []
        for kind, model, sync in (("user", User, sync_user), ("project", Project, sync_project)):
            existing = model.objects.values_list("pk", flat=True)
            deleted = Deletion.objects.filter(kind=kind).values_list("object_id", flat=True)
            results += [sync(pk) for pk in [*existing, *deleted]]
        if not all(results):
            raise CommandError(f"{results.count(False)} of {len(results)} users and projects are not synced.")
        return f"Synced {len(results)} users and projects."
