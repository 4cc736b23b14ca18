"""Two sites and a TCP proxy that the machine's nginx already serves before Wukong is installed."""

from scripts.lib.systemd_test.machine import Failed, Machine
from scripts.lib.systemd_test.surroundings import trust_own_certificate

PACKAGES = ("nginx", "libnginx-mod-stream", "python3-certbot-nginx")
SHOP_FILE = "/etc/nginx/sites-enabled/shop"
# The shop is the default site of port 443 only because it is loaded first.
_FILES = {
    "sites-available/shop": """\
server {
    listen 443 ssl reuseport;
    listen [::]:443 ssl;
    server_name shop.example.com;
    ssl_certificate /etc/nginx/shop.pem;
    ssl_certificate_key /etc/nginx/shop.key;
    return 200 "the shop";
}
""",
    "sites-available/weblog": """\
server {
    listen 80;
    listen [::]:80;
    server_name blog.example.com;
    location / {
        return 200 "the blog";
    }
}
""",
    "modules-enabled/90-tunnel.conf": "stream {\n    server { listen 8022; proxy_pass 127.0.0.1:80; }\n}\n",
}
_RESPONSES = {
    "https://shop.example.com/": "the shop",
    "--insecure https://127.0.0.1/": "the shop",
    "--insecure https://[::1]/": "the shop",
    "http://blog.example.com/": "the blog",
    "--header 'Host: blog.example.com' http://[::1]/": "the blog",
    "http://blog.example.com:8022/": "the blog",
    "http://127.0.0.1/": "Welcome to nginx",
}


def install(machine: Machine) -> None:
    machine.run(f"apt install {' '.join(PACKAGES)}")
    trust_own_certificate(machine, "shop.example.com", "/etc/nginx/shop.pem", "/etc/nginx/shop.key")
    for name, text in _FILES.items():
        machine.write(f"etc/nginx/{name}", text)
    machine.run("ln -s /etc/nginx/sites-available/{shop,weblog} /etc/nginx/sites-enabled/; systemctl restart nginx")
    check(machine)


def mark_default(machine: Machine) -> None:
    """Follow the advice of `wukong setup`."""
    machine.run(f"sed -i --follow-symlinks 's/443 ssl/& default_server/' {SHOP_FILE}")


def add_certificate_to_blog(machine: Machine) -> None:
    """certbot adds `ipv6only=on`, which nginx rejects if another site sets socket options for the address."""
    machine.run("certbot --nginx --non-interactive --no-redirect -d blog.example.com")
    machine.run("curl -fsS --retry 10 --retry-all-errors https://blog.example.com/ | grep 'the blog'")
    check(machine)


def check(machine: Machine) -> None:
    for request, expected in _RESPONSES.items():
        if expected not in (response := machine.run(f"curl -fsS --retry 5 --retry-connrefused {request}")):
            raise Failed(f"expected {expected!r} from {request}, but got:\n{response}")
