from django.contrib.auth.models import User
from django.db import models


class Project(models.Model):
    name = models.CharField(max_length=100)
    members = models.ManyToManyField(User, related_name="projects", blank=True)

    def __str__(self) -> str:
        return self.name


class Deletion(models.Model):
    """Records a deleted project or user, or outdated tokens, so that `sync_chat` can repair what Wukong has missed."""

    kind = models.CharField(max_length=10)  # "project", "user" or "tokens"
    object_id = models.BigIntegerField()
