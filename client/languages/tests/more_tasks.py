from shop import app


@app.task
def echo(value=None):
    return value


@app.task(attempts=1)
def fail(text):
    raise ValueError(text)
