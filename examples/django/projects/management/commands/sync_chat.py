from django.core.management import BaseCommand, CommandError
from projects.chat import User, finish_deletion, sync_project, sync_user
from projects.models import Deletion, Project


class Command(BaseCommand):
    help = "Repair Wukong's members, bans and tokens, and erase deleted users. Exits with 0 only if all are synced."

    def handle(self, **options: object) -> str:
        deletions = list(Deletion.objects.exclude(kind="tokens"))
        results = {}
        for kind, model, sync in (("user", User, sync_user), ("project", Project, sync_project)):
            existing = map(str, model.objects.values_list("pk", flat=True))
            deleted = [each.object_id for each in deletions if each.kind == kind]
            results |= {(kind, pk): sync(pk) for pk in [*existing, *deleted]}
        # An erasure can take minutes, so it must not delay the bans.
        for deletion in deletions:
            key = (deletion.kind, deletion.object_id)
            results[key] = results[key] and finish_deletion(deletion)
        if failed := list(results.values()).count(False):
            raise CommandError(f"{failed} of {len(results)} users and projects are not synced.")
        return f"Synced {len(results)} users and projects."
