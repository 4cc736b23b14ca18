from django.conf import settings
from django.contrib.auth.decorators import login_required
from django.db.models import Prefetch
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import render
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_POST

from wukong.client import sign_token

from .chat import User, to_group, to_keys, to_uid
from .models import Project

PROFILES_LIMIT_COUNT = 100


def describe_client(request: HttpRequest) -> dict[str, str]:
    """A context processor, because every page connects to Wukong for its unread badge."""
    return {"wukong_ws": settings.WUKONG_WS, "uid": to_uid(request.user.pk) if request.user.is_authenticated else ""}


@never_cache
@login_required
def projects(request: HttpRequest) -> HttpResponse:
    members = Prefetch("members", User.objects.order_by(User.USERNAME_FIELD))
    own = request.user.projects.order_by("name").prefetch_related(members)
    return render(request, "projects.html", {"projects": own})


@never_cache
@login_required
def chat(request: HttpRequest) -> HttpResponse:
    return render(request, "chat.html")


@require_POST
def token(request: HttpRequest) -> HttpResponse:
    if not request.user.is_authenticated:
        return HttpResponse(status=401)  # The client can't tell the redirect of `login_required` from a token.
    return JsonResponse({"token": sign_token(settings.WUKONG_TOKEN_SECRET, to_uid(request.user.pk))})


def get_name(user: User) -> str:
    """A custom user model may have no full name."""
    full_name = user.get_full_name() if hasattr(user, "get_full_name") else ""
    return full_name or user.get_username()


@require_POST
def profiles(request: HttpRequest) -> HttpResponse:
    """Return the names of any users, and of the user's own projects."""
    if not request.user.is_authenticated:
        return HttpResponse(status=401)
    ids = request.POST.getlist("id")[:PROFILES_LIMIT_COUNT]
    if request.POST.get("type") == "1":
        keys = to_keys(User, "user", ids)
        names = {to_uid(key): "Deleted user" for key in keys}
        names |= {to_uid(user.pk): get_name(user) for user in User.objects.filter(pk__in=keys)}
    else:
        keys = to_keys(Project, "project", ids)
        names = {to_group(project.pk): project.name for project in request.user.projects.filter(pk__in=keys)}
    return JsonResponse({each: {"name": name} for each, name in names.items()})
