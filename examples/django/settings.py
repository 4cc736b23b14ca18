"""Secrets and addresses come from the file that ./start generates, or else from the environment."""

import os
from pathlib import Path

from dotenv import dotenv_values

BASE_DIR = Path(__file__).resolve().parent
DATA_DIR = Path(os.environ.get("DJANGO_DATA_DIR", BASE_DIR / "data")).resolve()
env = {**os.environ, **dotenv_values(DATA_DIR / "backend.env")}

WUKONG_API = env.get("WUKONG_API", "http://127.0.0.1:8001")
WUKONG_WS = env.get("WUKONG_WS", "ws://127.0.0.1:8002")
WUKONG_BACKEND_TOKEN = env.get("WK_BACKENDTOKEN", "")
WUKONG_TOKEN_SECRET = env.get("WK_WUKONG_TOKENSECRET", "")
WUKONG_WEBHOOK_SECRET = env.get("WK_WUKONG_WEBHOOKSECRET", "")

SECRET_KEY = env.get("DJANGO_SECRET_KEY", "")  # Django refuses to use an empty key.
DEBUG = env.get("DJANGO_DEBUG") == "1"
ALLOWED_HOSTS = ["127.0.0.1", "localhost"]
SESSION_COOKIE_SECURE = CSRF_COOKIE_SECURE = not DEBUG

INSTALLED_APPS = [
    "projects",
    "django.contrib.admin",
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.messages",
    "django.contrib.sessions",
    "django.contrib.staticfiles",
]
MIDDLEWARE = [
    "django.middleware.security.SecurityMiddleware",
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "django.middleware.clickjacking.XFrameOptionsMiddleware",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {
            "context_processors": [
                "django.template.context_processors.request",
                "django.contrib.auth.context_processors.auth",
                "django.contrib.messages.context_processors.messages",
                "projects.views.describe_client",
            ]
        },
    }
]
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": DATA_DIR / "db.sqlite3",
        "OPTIONS": {"transaction_mode": "IMMEDIATE"},  # Concurrent transactions wait instead of failing.
    }
}
EMAIL_BACKEND = "django.core.mail.backends.console.EmailBackend"  # Prints emails instead of sending them.
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
ROOT_URLCONF = "projects.urls"
LOGIN_URL = LOGOUT_REDIRECT_URL = "login"
LOGIN_REDIRECT_URL = "projects"
STATIC_URL = "static/"
STATICFILES_DIRS = [("wukong", BASE_DIR.parent.parent / "sdk/js")]
