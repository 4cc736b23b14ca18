from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("projects", "0001_initial")]

    operations = [
        migrations.AlterField(model_name="deletion", name="object_id", field=models.CharField(max_length=64)),
    ]
