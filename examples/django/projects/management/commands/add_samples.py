import os

from django.contrib.auth.models import User
from django.core.management import BaseCommand
from django.db import transaction
from projects.models import Project


class Command(BaseCommand):
    help = "Fill an empty database with three users, whose password is DEMO_PASSWORD, and their projects."

    @transaction.atomic
    def handle(self, **options: object) -> None:
        if User.objects.exists():
            return
        password = os.environ["DEMO_PASSWORD"]
        alice = User.objects.create_superuser("alice", password=password, first_name="Alice", last_name="Adams")
        bob = User.objects.create_user("bob", password=password, first_name="Bob", last_name="Brown")
        carol = User.objects.create_user("carol", password=password, first_name="Carol", last_name="Chen")
        Project.objects.create(name="Website relaunch").members.add(alice, bob, carol)
        Project.objects.create(name="Mobile app").members.add(alice, bob)
        Project.objects.create(name="Office move").members.add(alice, carol)
