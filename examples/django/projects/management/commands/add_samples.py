import os

from django.core.management import BaseCommand
from django.db import transaction
from projects.chat import User
from projects.models import Project


class Command(BaseCommand):
    help = "Fill an empty database with three users, whose password is DEMO_PASSWORD, and their projects."

    @transaction.atomic
    def handle(self, **options: object) -> None:
        if User.objects.exists():
            return
        password, users = os.environ["DEMO_PASSWORD"], User.objects
        alice = users.create_superuser("alice", "alice@example.com", password, first_name="Alice", last_name="Adams")
        bob = users.create_user("bob", "bob@example.com", password, first_name="Bob", last_name="Brown")
        carol = users.create_user("carol", "carol@example.com", password, first_name="Carol", last_name="Chen")
        Project.objects.create(name="Website relaunch").members.add(alice, bob, carol)
        Project.objects.create(name="Mobile app").members.add(alice, bob)
        Project.objects.create(name="Office move").members.add(alice, carol)
