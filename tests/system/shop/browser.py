"""A browser without JavaScript, for the tests of the shop."""

import re
from html import unescape
from http.cookiejar import CookieJar
from urllib.error import HTTPError
from urllib.parse import urlencode, urljoin, urlsplit
from urllib.request import HTTPCookieProcessor, ProxyHandler, Request, build_opener


class Browser:
    """Keeps cookies, follows redirects, and submits the forms of its current page."""

    def __init__(self, url):
        self.cookies = CookieJar()
        self.opener = build_opener(ProxyHandler({}), HTTPCookieProcessor(self.cookies))
        self.url = url
        self.open("/")

    def open(self, path, form=None):
        """Loads a page, with POST if there is a form, and returns the status."""
        data = form and urlencode(form).encode()
        headers = {"Origin": f"http://{urlsplit(self.url).netloc}"} if form else {}
        request = Request(urljoin(self.url, path), data, headers)
        try:
            response = self.opener.open(request, timeout=120)
        except HTTPError as error:
            response = error
        with response:
            self.url = response.url
            self.html = response.read().decode()
            return response.status

    def forms(self, action, containing=""):
        """Returns the hidden fields of each matching form."""
        forms = re.findall(f'action="{action}(?:#[a-z]+)?">(.*?)</form>', self.html, re.DOTALL)
        fields = re.compile(r'"hidden" name="(\w+)" value="(.*?)"')
        return [
            {name: unescape(value) for name, value in fields.findall(form)}
            for form in forms
            if containing in form
        ]

    def submit(self, action, containing="", **fields):
        """Submits the first matching form, and returns the status."""
        return self.open(action, {**self.forms(action, containing)[0], **fields})

    def lines(self):
        """Returns the quantity of each line that can be changed, by name."""
        rows = re.findall(r'"One fewer (.*?)".*?<b>(\d+)</b>', self.html)
        return {name: int(quantity) for name, quantity in rows}

    def order_forms(self):
        """Opens the page of confirmation, and returns its form, if it has one."""
        assert self.open("/checkout") == 200, self.html
        return self.forms("/checkout")

    def check_out(self):
        """Confirms an order of the whole cart, and returns the status."""
        return self.open("/checkout", self.order_forms()[0])
